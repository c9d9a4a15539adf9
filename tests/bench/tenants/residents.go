package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// residents are clients that each keep a watch and a lease. Each acts once in a period, and they are
// spread evenly over it.
type residents struct {
	clients []client
	period  time.Duration
	// compacting makes each also put its watched key, await the event, and compact at that revision.
	compacting atomic.Bool
}

var watchedKey = []byte("/watched")

// during runs the residents until measure returns. The failure of any ends the measurement.
func (r *residents) during(ctx context.Context, measure func(context.Context) error) error {
	finished := errors.New("finished")
	err := harness.Together(ctx, len(r.clients)+1, func(ctx context.Context, i int) error {
		if i < len(r.clients) {
			return fmt.Errorf("client %d: %w", i, r.live(ctx, i))
		}
		if err := measure(ctx); err != nil {
			return err
		}
		return finished
	})
	if errors.Is(err, finished) {
		return nil
	}
	return err
}

// live runs one resident until it fails or ctx ends.
func (r *residents) live(ctx context.Context, i int) error {
	c, due := r.clients[i], time.Now().Add(r.period*time.Duration(i)/time.Duration(len(r.clients)))
	if err := harness.Pause(ctx, time.Until(due)); err != nil {
		return err
	}
	lease, err := pb.NewLeaseClient(c).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(3 * r.period / time.Second)})
	if err != nil {
		return err
	}
	renewals, err := pb.NewLeaseClient(c).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	watch, err := openWatch(ctx, c)
	if err != nil {
		return err
	}
	for first := true; ; first = false {
		if err := renew(renewals, lease.ID); err != nil {
			return err
		}
		if first || r.compacting.Load() {
			if err := putAndCompact(ctx, c, lease.ID, watch); err != nil {
				return err
			}
		}
		due = due.Add(r.period)
		if err := harness.Pause(ctx, time.Until(due)); err != nil {
			return err
		}
	}
}

func openWatch(ctx context.Context, c client) (pb.Watch_WatchClient, error) {
	watch, err := pb.NewWatchClient(c).Watch(ctx)
	if err != nil {
		return nil, err
	}
	_ = watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: watchedKey}}}) // Recv has the reason
	resp, err := watch.Recv()
	if resp.GetCanceled() {
		err = fmt.Errorf("watch: %s", resp.CancelReason)
	}
	return watch, err
}

func renew(stream pb.Lease_LeaseKeepAliveClient, lease int64) error {
	_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}) // Recv has the reason
	resp, err := stream.Recv()
	if err == nil && resp.TTL <= 0 {
		err = errors.New("the lease has expired")
	}
	return err
}

func putAndCompact(ctx context.Context, c client, lease int64, watch pb.Watch_WatchClient) error {
	put, err := pb.NewKVClient(c).Put(ctx, &pb.PutRequest{Key: watchedKey, Lease: lease})
	if err != nil {
		return err
	}
	resp, err := watch.Recv()
	if err != nil {
		return err
	}
	if len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != put.Header.Revision {
		return fmt.Errorf("after a put at revision %d, the watch got {%v}", put.Header.Revision, resp)
	}
	_, err = pb.NewKVClient(c).Compact(ctx, &pb.CompactionRequest{Revision: put.Header.Revision})
	return err
}
