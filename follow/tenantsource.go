package follow

import (
	"fmt"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
)

// This file has what differs if the source is a tenant of another cluster (R20).

// progressInterval is the most that a neighbour's revision adds to a linearizable read on a follower.
const progressInterval = 10 * time.Millisecond

// expiryGrace is how long the keys of a lease that has ended may remain at the source.
const expiryGrace = 3 * time.Second

// checkOwnLeases fails a promotion if a key has a lease that is not the tenant's, because that would stay behind.
// leased has a key for each lease that the copy has had before this call.
func (a *Attempt) checkOwnLeases(t *background.Task, leased map[int64][]byte) error {
	if len(leased) == 0 {
		return nil
	}
	listed, err := a.listLeases(t)
	if err != nil {
		return err
	}
	left := t.Countdown(expiryGrace)
	for _, id := range slices.Sorted(maps.Keys(leased)) {
		for _, own := slices.BinarySearch(listed, id); !own; {
			got, err := a.source.Range(t, &pb.RangeRequest{Key: leased[id]})
			switch {
			case err != nil:
				return fmt.Errorf("read the source's keys: %w", err)
			case len(got.Kvs) == 0 || got.Kvs[0].Lease != id:
				own = true // It has ended since.
			case left() <= 0:
				return fmt.Errorf("the key %.100q has a lease that is not the tenant's, and would never expire here; "+
					"put it again without that lease, or revoke the lease as root of the source", leased[id])
			case !a.Pause(t, leaderPoll):
				return ErrEnded
			}
		}
	}
	return nil
}
