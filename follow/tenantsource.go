package follow

import (
	"fmt"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/background"
)

// This file has what differs if the source is a tenant of another cluster (R20).

// progressInterval is the most that a neighbour's revision adds to a linearizable read on a follower.
const progressInterval = 10 * time.Millisecond

// expiryGrace is how long the keys of a lease that has ended may remain at the source.
const expiryGrace = 3 * time.Second

// checkOwnLeases fails a promotion if a key has a lease that is not the tenant's, because that would stay behind.
// leased has a key for each lease that the copy has had before this call.
func (s *session) checkOwnLeases(t *background.Task, leased map[int64][]byte) error {
	if len(leased) == 0 {
		return nil
	}
	listed, err := s.listLeases(t)
	if err != nil {
		return err
	}
	left := t.Countdown(expiryGrace)
	for _, id := range slices.Sorted(maps.Keys(leased)) {
		for _, own := slices.BinarySearch(listed, id); !own; {
			got, err := s.source.Range(t, &pb.RangeRequest{Key: leased[id]})
			switch {
			case err != nil:
				return fmt.Errorf("read the source's keys: %w", err)
			case len(got.Kvs) == 0 || got.Kvs[0].Lease != id:
				own = true // It has ended since.
			case left() <= 0:
				return fmt.Errorf("the key %.100q has a lease that is not the tenant's, and would never expire here; "+
					"put it again without that lease, or revoke the lease as root of the source", leased[id])
			case !s.pause(t, leaderPoll):
				return errEnded
			}
		}
	}
	return nil
}

// checkConsent lets a promotion fail before it holds any request.
func (s *session) checkConsent(t *background.Task) error {
	if s.abilities.consenter == nil {
		return nil
	}
	return s.abilities.consenter.MayFence(t)
}

// paceProgress keeps the copy at the source's revision, for which linearizable reads wait. The revisions of a
// tenant's neighbours have no event that would bring them.
func (s *session) paceProgress(t *background.Task) error {
	for s.pause(t, progressInterval) {
		s.requestProgress()
	}
	return nil
}

// checkStill requires that a fenced source has not changed since a revision. A tenant's revision goes on rising,
// so there only an event counts.
func (s *session) checkStill(t *background.Task, final int64) (err error) {
	var revision int64
	if s.identity.Host == 0 {
		revision, err = s.sourceRevision(t)
	} else if _, err = s.drain(t); err == nil {
		revision = max(s.order.received.Load(), final)
	}
	if err == nil && revision != final {
		return fmt.Errorf("the source went from revision %d to %d behind its fence", final, revision)
	}
	return err
}
