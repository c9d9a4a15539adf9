package simulation

import (
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// withSpare is a cluster of four nodes. The first has the sequencer and leads the only range, the
// third is about to lose a replica, and the last has none.
type withSpare struct {
	*world
	first, loser, spare *simNode
}

func newWithSpare(t *testing.T) withSpare {
	w := quiet(t, Options{Seed: 1, Nodes: 4, Replicas: 3, Shards: 1, IdleTicks: 11})
	s := withSpare{world: w, first: w.nodes[0], loser: w.nodes[2], spare: w.nodes[3]}
	w.awaitVersion(t)
	w.placeSequencer(t, s.first)
	w.put(t, s.first, "a")
	w.placeLeader(t, 1, s.first)
	w.put(t, s.first, "z")
	w.pass(t, 2*tickInterval)
	return s
}

// moveToSpare returns when the directory no longer lists the loser's replica of a range.
func (s withSpare) moveToSpare(t *testing.T, rangeID uint64) {
	t.Helper()
	s.first.core.Client.Placement(&placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: rangeID, NodeId: s.loser.id(), TargetNodeId: s.spare.id(), Permit: placementpb.Unchecked,
	}, func(r *placementpb.PlacementResult, err error) {
		if err != nil || r.Refused {
			t.Errorf("the move: %v, %v", r, err)
		}
	})
	s.until(t, time.Minute, "the move", func() bool { return s.first.core.Router.Directory().ByID(rangeID).ReplicaOn(s.loser.id()) == nil })
}

// A read waits for the right half of a split that its node has not applied, and that half moves away.
// Depending on the delay, the router's probe of the range waits there too.
func TestReadLeavesAReplicaThatIsRemovedBeforeItExists(t *testing.T) {
	for _, delay := range []time.Duration{tickInterval, 6 * tickInterval} {
		t.Run(fmt.Sprint(delay), func(t *testing.T) {
			t.Parallel()
			s := newWithSpare(t)
			s.dropRaft(func(group uint64, _, to int) bool { return group != durable.MetaGroupID && to == s.loser.index })
			s.split(t, "m")
			s.pass(t, tickInterval)
			read := s.loser.request(getOf("z"))
			s.pass(t, delay)
			if read.ended {
				t.Fatal("the read does not wait for the local replica")
			}
			s.moveToSpare(t, 2)
			s.until(t, tickInterval, "the read", func() bool { return read.ended })
			must(t, read.err)
			s.pass(t, 2*electionTimeout)
			s.succeeds(t, s.loser, tickInterval, getOf("z"))
		})
	}
}

// The node never hears of the removal, so its replica keeps campaigning.
func TestRemovedReplicaDoesNotWakeItsRange(t *testing.T) {
	for name, deafTo := range map[string][]int{"deaf to all": {0, 1, 3}, "deaf to the sequencer": {0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newWithSpare(t)
			for _, from := range deafTo {
				s.net.block(from, s.loser.index)
			}
			s.moveToSpare(t, 1)
			s.pass(t, 5*electionTimeout)
			loads, campaigns := s.loads(), 0
			s.dropRaft(func(group uint64, from, _ int) bool {
				if group == 1 && from != s.loser.index {
					t.Fatalf("the range is awake on node %d", from)
				} else if group == 1 {
					campaigns++
				}
				return false
			})
			s.pass(t, 10*electionTimeout)
			if campaigns == 0 || s.loads() != loads {
				t.Errorf("%d requests for votes have loaded %d replicas", campaigns, s.loads()-loads)
			}
		})
	}
}
