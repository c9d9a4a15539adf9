package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// requestLimit is above the servers' own request timeout.
const requestLimit = 30 * time.Second

// load is the clients of one cluster.
type load struct {
	work
	keys, clientsEach int
	started           int
	tasks             sync.WaitGroup

	latencies                  harness.Samples
	done, events, endedStreams atomic.Int64
	mu                         sync.Mutex
	failures                   map[string]int
}

// fill writes every key once.
func (l *load) fill(ctx context.Context, conn *grpc.ClientConn) error {
	const batch = 100
	c := newClient(-1, pb.NewKVClient(conn), l.keys, l.valueBytes)
	for first := 0; first < l.keys; first += batch {
		var txn pb.TxnRequest
		for i := first; i < min(first+batch, l.keys); i++ {
			txn.Success = append(txn.Success, harness.PutOp(key(i), c.value()))
		}
		if _, err := c.kv.Txn(ctx, &txn); err != nil {
			return err
		}
	}
	return nil
}

// begin starts the watchers, and the clients of each connection.
func (l *load) begin(ctx context.Context, conns []*grpc.ClientConn) {
	for i := range l.watchers {
		watcher := pb.NewWatchClient(conns[i*len(conns)/l.watchers])
		l.tasks.Go(func() {
			l.fail(ctx, fmt.Errorf("watch: %w", l.watch(ctx, watcher)))
			l.endedStreams.Add(1)
		})
	}
	for _, conn := range conns {
		l.attach(ctx, conn)
	}
}

// attach starts the clients of one member. Calls must not overlap.
func (l *load) attach(ctx context.Context, conn *grpc.ClientConn) {
	for range l.clientsEach {
		l.started++
		c := newClient(l.started, pb.NewKVClient(conn), l.keys, l.valueBytes)
		l.tasks.Go(func() { l.run(ctx, c) })
	}
}

func (l *load) run(ctx context.Context, c *client) {
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, requestLimit)
		began := time.Now()
		err := l.request(c, call)
		cancel()
		switch {
		case err == nil:
			l.latencies.Add(time.Since(began))
			l.done.Add(1)
		case !errors.Is(err, errConflict):
			l.fail(ctx, err)
			_ = harness.Pause(ctx, 100*time.Millisecond) // the loop sees its end
		}
	}
}

// watch counts the events of all keys until its stream fails.
func (l *load) watch(ctx context.Context, watcher pb.WatchClient) error {
	stream, err := watcher.Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: key(0), RangeEnd: key(l.keys), PrevKv: true}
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

// eventShare returns a number of events as a part of those that a number of requests make for the watchers.
func (l *load) eventShare(events, requests float64) float64 {
	return events / max(1, requests*float64(l.watchers))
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

// failed returns how often each error has occurred.
func (l *load) failed() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.failures)
}
