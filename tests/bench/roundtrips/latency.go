package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	// probeKey exists in every slot.
	probeKey = "probe"
	// minSamples is the least number of calls for each member.
	minSamples = 5
)

// A probe prepares calls through one member. What it starts ends with ctx.
type probe func(ctx context.Context, conn *grpc.ClientConn) (call, error)

// A call makes one request in a slot and returns when it had its result.
type call func(slot int) (time.Time, error)

// simple makes a probe of a request that needs no preparation.
func simple(request func(ctx context.Context, conn *grpc.ClientConn, slot int) error) probe {
	return func(ctx context.Context, conn *grpc.ClientConn) (call, error) {
		return func(slot int) (time.Time, error) {
			err := request(ctx, conn, slot)
			return time.Now(), err
		}, nil
	}
}

var putProbe = simple(func(ctx context.Context, conn *grpc.ClientConn, slot int) error {
	return put(ctx, conn, keyIn(slot, probeKey))
})

var getProbe = simple(func(ctx context.Context, conn *grpc.ClientConn, slot int) error {
	resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: keyIn(slot, probeKey)})
	if err == nil && len(resp.Kvs) != 1 {
		return errors.New("a get misses its key")
	}
	return err
})

// failedCompareProbe is a Kubernetes update that has lost a race.
var failedCompareProbe = simple(func(ctx context.Context, conn *grpc.ClientConn, slot int) error {
	resp, err := pb.NewKVClient(conn).Txn(ctx, harness.GuardedPut(keyIn(slot, probeKey), value, 1))
	if err == nil && resp.Succeeded {
		return errors.New("a compare holds that must fail")
	}
	return err
})

func txnProbe(width int) probe {
	return simple(func(ctx context.Context, conn *grpc.ClientConn, slot int) error {
		return txn(ctx, conn, slot, width, probeKey)
	})
}

var leaseProbe = simple(func(ctx context.Context, conn *grpc.ClientConn, slot int) error {
	lease, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
	if err != nil {
		return err
	}
	if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: keyIn(slot, "leased"), Value: value, Lease: lease.ID}); err != nil {
		return err
	}
	_, err = pb.NewLeaseClient(conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.ID})
	return err
})

// eventProbes numbers the keys of eventProbe.
var eventProbes atomic.Int64

// eventProbe times a put until its event arrives in a watch of all ranges on the same member.
func eventProbe(ctx context.Context, conn *grpc.ClientConn) (call, error) {
	name := fmt.Sprint("event-", eventProbes.Add(1))
	w, err := watchAll(ctx, conn, 0, false)
	if err != nil {
		return nil, err
	}
	arrived, ended := make(chan time.Time, 1), make(chan error, 1)
	go func() {
		for {
			events, err := w.next()
			if err != nil {
				ended <- err
				return
			}
			if slices.ContainsFunc(events, func(e *mvccpb.Event) bool { return string(e.Kv.Key[len("/00/"):]) == name }) {
				arrived <- time.Now()
			}
		}
	}()
	return func(slot int) (time.Time, error) {
		if err := put(ctx, conn, keyIn(slot, name)); err != nil {
			return time.Time{}, err
		}
		select {
		case at := <-arrived:
			return at, nil
		case err := <-ended:
			return time.Time{}, err
		}
	}, nil
}

// medianLatency calls through one member for the duration, and returns milliseconds.
func medianLatency(ctx context.Context, p probe, conn *grpc.ClientConn, slot int, d time.Duration) (float64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	call, err := p(ctx, conn)
	if err != nil {
		return 0, err
	}
	var samples []time.Duration
	for began := time.Now(); len(samples) < minSamples || time.Since(began) < d; {
		slot += 9 // visits every slot, and with 8 ranges another range each time
		sent := time.Now()
		done, err := call(slot)
		if err != nil {
			return 0, err
		}
		samples = append(samples, done.Sub(sent))
	}
	return harness.Sorted(samples).Millis(0.5), nil
}

// idle probes one member after the other, so the cluster has one request at a time.
func idle(p probe) func(context.Context, *cluster) (figure, error) {
	return func(ctx context.Context, c *cluster) (f figure, _ error) {
		for i, conn := range c.conns {
			ms, err := medianLatency(ctx, p, conn, i*slots/len(c.conns), c.span/time.Duration(len(c.conns)))
			if err != nil {
				return f, err
			}
			f.value += ms / float64(len(c.conns))
		}
		return f, nil
	}
}

// busy probes all members at once, beside writers of other keys in the same ranges.
func busy(p probe) func(context.Context, *cluster) (figure, error) {
	return func(ctx context.Context, c *cluster) (f figure, _ error) {
		medians := make([]float64, len(c.conns))
		_, err := c.beside(ctx, writers, writeOwnKeys, func(ctx context.Context) error {
			return harness.Together(ctx, len(c.conns), func(ctx context.Context, i int) (err error) {
				medians[i], err = medianLatency(ctx, p, c.conns[i], i*slots/len(c.conns), c.span)
				return err
			})
		})
		for _, ms := range medians {
			f.value += ms / float64(len(medians))
		}
		return f, err
	}
}
