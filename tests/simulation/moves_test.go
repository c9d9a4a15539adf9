package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// newCalmWithSpare returns a calm world of four nodes with three replicas per range.
func newCalmWithSpare(t *testing.T, seed uint64, plant Plant) *calm {
	c, err := newCalmOf(Options{Seed: seed, Nodes: 4, Replicas: 3, Moves: 1, Plant: plant})
	must(t, err)
	t.Cleanup(func() { must(t, c.close()) })
	c.mover.left = 0
	must(t, c.until("the start", 10*time.Second, func() bool { return c.mover.doing == "" }))
	return c
}

// moveLeader moves the leader's replica of the only range to the spare node, which it returns.
// It calls during every millisecond until the old replica is erased.
func (c *calm) moveLeader(t *testing.T, during func()) *simNode {
	d := c.nodes[0].core.Router.Directory().Lookup(nil)
	from := c.nodes[c.leaders()[d.RangeId]]
	to := c.nodes[slices.IndexFunc(c.nodes, func(n *simNode) bool { return d.ReplicaOn(n.id()) == nil })]
	moved := false
	c.mover.run(&placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: d.RangeId, NodeId: from.id(), TargetNodeId: to.id(),
	}, true, func(done bool) { moved = done })
	must(t, c.until("a move", 3*time.Second, func() bool {
		during()
		return moved && from.core.Ranges.Readers.Known(d.RangeId) == nil
	}))
	return to
}

// The second move goes to the node that has erased the range. Clients of all nodes see no error,
// and none waits for long.
func TestMovesAreNotFelt(t *testing.T) {
	c := newCalmWithSpare(t, 1, NoPlant)
	for _, n := range c.nodes {
		c.probe(n, fmt.Sprint("k", n.index))
	}
	must(t, c.pass(300*time.Millisecond))
	c.felt()
	for range 2 {
		c.moveLeader(t, func() {})
		c.quiet(t, "a move")
	}
}

// Compactions overtake a snapshot, so its replica applies revisions that are compacted already.
func TestCompactionsDuringAMove(t *testing.T) {
	garbage := func(seed uint64, plant Plant) int64 {
		c := newCalmWithSpare(t, seed, plant)
		first := c.nodes[0]
		c.probe(first, "a")
		c.probe(first, "b")
		must(t, c.pass(300*time.Millisecond))
		compact := func() {
			for _, n := range c.nodes {
				_, err := n.core.Compactor.Step()
				must(t, err)
			}
		}
		steps := 0
		to := c.moveLeader(t, func() {
			if steps++; steps%5 == 0 && c.nodes[3].core.Ranges.Readers.Known(1) == nil {
				first.core.Router.StartCompact(&placementpb.CompactRequest{Permit: placementpb.Unchecked, Revision: first.core.Router.LocalRevision()}, func(error) {})
			}
			compact()
		})
		must(t, c.until("the compaction", 3*time.Second, func() bool { compact(); return !to.core.Compactor.Waiting() }))
		left, err := history.Garbage(to.core.MVCC)
		must(t, err)
		return left
	}
	// The planted bug shows whether a seed has the timing that the test is about.
	for seed := uint64(1); seed <= plantSeeds; seed++ {
		if left := garbage(seed, NoPlant); left > 0 {
			t.Fatalf("seed %d: %d versions are left by the compaction", seed, left)
		}
		if garbage(seed, ForgottenByFeed) > 0 {
			return
		}
	}
	t.Errorf("%s: no version is left in %d seeds", ForgottenByFeed, plantSeeds)
}

// A step towards a lower target is taken even if the target rises again first. The descriptors do not show it,
// and a range that lost a node meanwhile could be left with one of two voters.
func TestNoReplicaIsDestroyedBeforeAnOrderedDemotion(t *testing.T) {
	c := newCalmWithSpare(t, 1, NoPlant)
	setTarget := func(replicas uint32, then func(bool)) {
		c.mover.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Replicas: replicas}, true, then)
	}
	setTarget(1, func(bool) {})
	must(t, c.until("an intent", 3*time.Second, func() bool { return c.sequencer().hasIntent() }))
	c.stalledGroup = 1
	settled := false
	setTarget(3, func(bool) { c.mover.whenSettled(func() { settled = true }) })
	if must(t, c.pass(electionTimeout/2)); settled {
		t.Fatal("the range counts as settled while a demotion is ordered")
	}
	c.stalledGroup = 0
	must(t, c.until("three voters", 10*time.Second, func() bool { return settled }))
}
