package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	requestLimit = 30 * time.Second
	leaseSeconds = 10
)

// load is the clients of one run.
type load struct {
	*options
	work       work
	allClients int
	// filled has the first revision of each key.
	filled  []int64
	changed atomic.Bool
	tasks   sync.WaitGroup

	latencies    harness.Samples
	done, events atomic.Int64
	mu           sync.Mutex
	failures     map[string]int
}

// fail counts an error, unless the run has ended.
func (l *load) fail(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failures[err.Error()]++
}

func (l *load) failed() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, count := range l.failures {
		n += count
	}
	return n
}

// fill writes every key once.
func (l *load) fill(ctx context.Context, conn *grpc.ClientConn) error {
	l.filled = make([]int64, l.keys)
	return harness.Each(ctx, l.clients, l.keys, func(ctx context.Context, _, i int) error {
		resp, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key(i), Value: l.newClient(l.allClients+i, nil).value()})
		l.filled[i] = resp.GetHeader().GetRevision()
		return err
	})
}

// attach starts a lease at a member, and then its clients and its share of the watchers.
func (l *load) attach(ctx context.Context, member int, conn *grpc.ClientConn) {
	leases := pb.NewLeaseClient(conn)
	if lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: leaseSeconds}); err != nil {
		l.fail(ctx, fmt.Errorf("lease grant: %w", err))
	} else {
		l.tasks.Go(func() { l.fail(ctx, fmt.Errorf("lease: %w", keepLease(ctx, leases, lease.ID))) })
	}
	for i := range l.clients {
		c := l.newClient(member*l.clients+i, pb.NewKVClient(conn))
		l.tasks.Go(func() { c.run(ctx) })
	}
	if l.work.watched {
		members := l.allClients / l.clients
		from, to := member*l.keys/members, (member+1)*l.keys/members
		l.tasks.Go(func() { l.fail(ctx, fmt.Errorf("watch: %w", l.watch(ctx, pb.NewWatchClient(conn), from, to))) })
	}
}

func (c *client) run(ctx context.Context) {
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, requestLimit)
		began := time.Now()
		err := c.work.request(c, call)
		cancel()
		if err != nil {
			c.fail(ctx, err)
			_ = harness.Pause(ctx, 100*time.Millisecond) // the loop sees its end
			continue
		}
		c.latencies.Add(time.Since(began))
		c.done.Add(1)
	}
}

// watch counts the events of some keys until its stream fails.
func (l *load) watch(ctx context.Context, watcher pb.WatchClient, from, to int) error {
	stream, err := watcher.Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: key(from), RangeEnd: key(to)}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err
	}
	for {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if resp.Canceled {
			return errors.New("cancelled by the server")
		}
		l.events.Add(int64(len(resp.Events)))
	}
}

// keepLease renews a lease until it is lost.
func keepLease(ctx context.Context, leases pb.LeaseClient, id int64) error {
	stream, err := leases.LeaseKeepAlive(ctx)
	for ; err == nil; err = harness.Pause(ctx, leaseSeconds*time.Second/3) {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			return err
		}
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if resp.TTL <= 0 {
			return errors.New("expired")
		}
	}
	return err
}

// compact removes the history that is older than one interval, until a call fails.
func (l *load) compact(ctx context.Context, kv pb.KVClient) error {
	var compacted int64
	for {
		resp, err := kv.Range(ctx, &pb.RangeRequest{Key: key(0), CountOnly: true})
		if err != nil {
			return err
		}
		if err := harness.Pause(ctx, l.compactEvery); err != nil {
			return err
		}
		if resp.Header.Revision == compacted {
			continue
		}
		compacted = resp.Header.Revision
		if _, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: compacted}); err != nil {
			return err
		}
	}
}
