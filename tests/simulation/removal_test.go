package simulation

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// compact raises the floor of a tenant.
func (e estate) compact(name string, revision int64) {
	done := false
	home := e.home()
	home.tasks.group.Go(func(t *background.Task) {
		e.failedIf(home.core.Policy.Meters.Raise(t, placementpb.Unchecked, []*placementpb.Floor{{Tenant: home.core.Auth.View().Tenants().ByName(name).Id, Revision: revision}}))
		done = true
	})
	e.until(e.t, time.Minute, "a compaction", func() bool { return done })
}

func (n *simNode) gcThreshold(key string) int64 { return n.core.MVCC.GC.Thresholds().At([]byte(key)) }

// awaitRemoved waits until the nodes have removed a key's history up to exactly that revision.
func (e estate) awaitRemoved(key string, revision int64, nodes ...*simNode) {
	e.t.Helper()
	for _, n := range nodes {
		e.until(e.t, time.Minute, "the removal of the history of "+key, func() bool { return n.core.MVCC.GC.Removed().At([]byte(key)) >= revision })
		if got := n.gcThreshold(key); got != revision {
			e.t.Fatalf("node %d: the GC threshold of %s is %d, want %d", n.index, key, got, revision)
		}
	}
}

// One node restarts, and so learns of the hold only from its first cut.
func TestHoldKeepsHistoryUntilItsBound(t *testing.T) {
	t.Parallel()
	e := newEstate(t, Options{Nodes: 3})
	e.placeSequencer(t, e.nodes[0])
	e.create("a", time.Hour, nil)
	e.set("a/k")
	held := e.set("a/k")
	e.home().core.Holds.Keep("copier", held)
	e.until(t, time.Minute, "the hold", func() bool { return e.home().core.Holds.Of("copier") == held })
	must(t, e.nodes[2].crashFor(100*time.Millisecond, time.Millisecond))
	e.pass(t, 3*time.Second)

	floor := e.set("a/k")
	e.compact("a", floor)
	e.awaitRemoved("a/k", held, e.nodes...)

	e.order(t, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{BackupHoldMs: new(uint64(keeperBoundMillis))}})
	e.awaitRemoved("a/k", floor, e.nodes...)
}

// A node whose replica of one range gets no entries keeps the history of that range, and of no other.
func TestLaggingReplicaKeepsOnlyItsOwnHistory(t *testing.T) {
	t.Parallel()
	e := newEstate(t, Options{Nodes: 3, Boundaries: [][]byte{[]byte("a/m")}})
	e.placeSequencer(t, e.nodes[0])
	e.create("a", time.Hour, nil)
	applied, laggard := e.set("a/z"), e.nodes[2]
	e.placeLeader(t, 2, e.nodes[0])
	heal := e.dropRaft(func(group uint64, from, to int) bool {
		return group == 2 && (from == laggard.index || to == laggard.index)
	})
	e.set("a/z")
	e.set("a/a")
	floor := e.set("a/a")
	e.compact("a", floor)
	e.awaitRemoved("a/a", floor, e.nodes...)
	if got := laggard.gcThreshold("a/z"); got > applied {
		t.Fatalf("a replica that has applied revision %d has the GC threshold %d", applied, got)
	}
	heal()
	e.set("a/z")
	e.awaitRemoved("a/z", floor, e.nodes...)
}

func TestSnapshotCarriesEachTenantsThreshold(t *testing.T) {
	t.Parallel()
	e := newEstate(t, Options{Nodes: 4, Replicas: 3})
	e.create("a", time.Hour, nil)
	e.create("b", time.Hour, nil)
	oldest := e.set("b/k")
	e.set("b/k")
	e.set("a/k")
	floor, spare := e.set("a/k"), e.nodes[3]
	e.compact("a", floor)
	e.awaitRemoved("a/k", floor, e.nodes[:3]...)

	e.order(t, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: 1, NodeId: e.nodes[2].id(), TargetNodeId: spare.id()})
	e.until(t, time.Minute, "the move", func() bool { return e.sequencer().core.Router.Directory().ByID(1).HasVoterOn(spare.id()) })
	if a, b := spare.gcThreshold("a/k"), spare.gcThreshold("b/k"); a != floor || b > oldest {
		t.Errorf("the new replica's GC thresholds are %d and %d, want %d and at most %d", a, b, floor, oldest)
	}
}
