package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	// The quiet tenant sends quietRate requests a second. Its values count against the response budget.
	quietRate       = 100
	quietValueBytes = 40 << 10
	// It renews a lease of quietTTL seconds every second.
	quietTTL = 5
	// quietTimeout ends a request that has not failed by itself.
	quietTimeout = 15 * time.Second
)

// measureNeighbour times a quiet tenant beside one that behaves in each way in turn, on the same member of a new
// cluster. It fails if the quiet one has a failed request, loses its lease, or is slowed down too much.
func measureNeighbour(ctx context.Context, o options) error {
	o.tenants, o.serverFlags = 1, []string{"--memory-limit-bytes", "536870912", "--bcrypt-cost", "10", "--quota-backend-bytes", "17179869184"}
	var busy float64
	var missed error
	for i, w := range ways {
		if i > 0 && len(o.ways) > 0 && !slices.Contains(o.ways, w.name) {
			continue
		}
		q, steps, err := runWay(ctx, o, w)
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		took := q.samples.Take()
		if i == 0 {
			busy = took.Millis(0.99)
		}
		slowdown := took.Millis(0.99) / busy
		fmt.Printf("%-16s %7d steps; the quiet tenant: %s, %.1fx the p99 beside busy, %d failed, lease lost: %t\n",
			w.name, steps, took.Summary(), slowdown, len(q.failures), q.lost != nil)
		if len(q.failures) > 0 || q.lost != nil {
			missed = errors.Join(missed, fmt.Errorf("beside %s: %w", w.name, errors.Join(append(q.failures[:min(len(q.failures), 1)], q.lost)...)))
		}
		if o.maxSlowdown > 0 && slowdown > o.maxSlowdown {
			missed = errors.Join(missed, fmt.Errorf("beside %s: the p99 is %.1fx", w.name, slowdown))
		}
	}
	return missed
}

// runWay returns what the quiet tenant has seen, and how many steps of the other have succeeded.
func runWay(ctx context.Context, o options, w way) (_ *quietTenant, steps int64, _ error) {
	c, err := startShared(ctx, o)
	if err != nil {
		return nil, 0, err
	}
	defer c.Stop()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	first, err := c.addTenant(ctx, w.name, 0)
	if err != nil {
		return nil, 0, err
	}
	conns, err := c.Connect(c.Members[:1], o.offenders)
	if err != nil {
		return nil, 0, err
	}
	other := &offender{options: o, name: w.name}
	for _, conn := range conns {
		other.clients = append(other.clients, client{conn, first.token})
	}
	q, err := startQuiet(ctx, c.tenants[0], &running)
	if err == nil && w.prepare != nil {
		err = w.prepare(ctx, other)
	}
	if err != nil {
		return nil, 0, err
	}
	var done atomic.Int64
	for i := 0; w.step != nil && i < len(other.clients); i++ {
		running.Go(func() {
			for ctx.Err() == nil {
				if w.step(ctx, other, other.clients[i], rand.N(o.many)) == nil {
					done.Add(1)
				} else {
					_ = harness.Pause(ctx, 50*time.Millisecond) // the loop checks ctx
				}
			}
		})
	}
	sending, stop := context.WithTimeout(ctx, o.period)
	defer stop()
	harness.AtRate(sending, quietRate, func(i int, due time.Time) { q.request(ctx, i, due) })
	if err := ctx.Err(); err != nil {
		return nil, 0, err
	}
	if w.step != nil && done.Load() == 0 {
		return nil, 0, errors.New("no step has succeeded, so there was no load")
	}
	return q, done.Load(), nil
}

// quietTenant gets a key, and puts another and awaits its event.
type quietTenant struct {
	client
	samples harness.Samples
	// lost is why the lease has ended, or nil. It is set before runWay returns.
	lost error

	mu       sync.Mutex
	failures []error
	// seen is the revision of the last event. changed is closed and replaced when it rises.
	seen    int64
	changed chan struct{}
}

// startQuiet opens the watch and keeps the lease alive until ctx ends.
func startQuiet(ctx context.Context, c client, running *sync.WaitGroup) (*quietTenant, error) {
	q := &quietTenant{client: c, changed: make(chan struct{})}
	lease, err := pb.NewLeaseClient(c).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: quietTTL})
	if err != nil {
		return nil, err
	}
	renewals, err := pb.NewLeaseClient(c).LeaseKeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	running.Go(func() {
		for harness.Pause(ctx, time.Second) == nil && q.lost == nil {
			if err := renew(renewals, lease.ID); ctx.Err() == nil {
				q.lost = err
			}
		}
	})
	watch, err := openWatch(ctx, c)
	if err != nil {
		return nil, err
	}
	running.Go(func() {
		// If it ends early, the puts time out.
		for resp, err := watch.Recv(); err == nil; resp, err = watch.Recv() {
			q.mu.Lock()
			for _, e := range resp.Events {
				q.seen = e.Kv.ModRevision
			}
			close(q.changed)
			q.changed = make(chan struct{})
			q.mu.Unlock()
		}
	})
	_, err = pb.NewKVClient(c).Put(ctx, &pb.PutRequest{Key: key(0), Value: harness.Value(quietValueBytes)})
	return q, err
}

// request times one from when it was due. Every tenth is a put.
func (q *quietTenant) request(ctx context.Context, i int, due time.Time) {
	ctx, cancel := context.WithTimeout(ctx, quietTimeout)
	defer cancel()
	var err error
	if i%10 == 0 {
		err = q.putAndAwait(ctx)
	} else {
		_, err = pb.NewKVClient(q).Range(ctx, &pb.RangeRequest{Key: key(0)})
	}
	if q.samples.Add(time.Since(due)); err != nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.failures = append(q.failures, err)
	}
}

func (q *quietTenant) putAndAwait(ctx context.Context) error {
	put, err := pb.NewKVClient(q).Put(ctx, &pb.PutRequest{Key: watchedKey, Value: harness.Value(2 * quietValueBytes)})
	for err == nil {
		q.mu.Lock()
		seen, changed := q.seen, q.changed
		q.mu.Unlock()
		if seen >= put.Header.Revision {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			err = fmt.Errorf("no event of revision %d: %w", put.Header.Revision, ctx.Err())
		}
	}
	return err
}
