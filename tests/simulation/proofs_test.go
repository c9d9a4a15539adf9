package simulation

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
)

// A range loses its quorum. Each later sequencer raises its m, and each node restarts several times.
func TestRecoveryAfterManyFailovers(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 5, Replicas: 3, Shards: 1, IdleTicks: 1 << 30, KeepEntries: 2, MaxLogBytes: 1, Boundaries: [][]byte{[]byte("m")}})
	w.awaitVersion(t)
	w.playing = true // The audits run only then.
	holders := w.nodes[:3]
	w.put(t, w.nodes[0], "z")
	const puts = 20
	for i := range puts {
		w.put(t, w.nodes[0], fmt.Sprint("a", i))
		w.pass(t, tickInterval)
	}
	w.pass(t, time.Second)
	for _, n := range holders { // Marks are written without a sync, so the first crash could take the last one along.
		must(t, n.core.DB.LogData(nil, pebble.Sync))
	}
	w.dropRaft(func(group uint64, _, _ int) bool { return group == 2 })
	for failover := range 12 {
		old := w.sequencer()
		must(t, old.crashFor(3*electionTimeout, deathNoticed))
		w.until(t, time.Minute, "another sequencer", func() bool { return w.sequencer() != nil && w.everyNode((*simNode).up) })
		w.put(t, w.sequencer(), "later")
		w.pass(t, time.Second)
		for _, n := range holders {
			var r recovered
			must(t, r.rehearse([]*simNode{n}))
			if len(r.kvs) != 1+puts {
				t.Fatalf("after %d failovers, node %d keeps %d of %d keys", failover+1, n.index, len(r.kvs), 1+puts)
			}
		}
	}
	for _, n := range holders {
		if p := w.auditor.quiet.proofs.byNode[n][2]; !p.owed {
			t.Errorf("the audit has lost the proof of node %d: %+v", n.index, p)
		}
	}
}

// All members lose power. Two of the three that hold an active range stay down, and the other range takes writes.
func TestRecoveryAsksBeforeItDropsWritesAfterAPowerLoss(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 5, Replicas: 3, Shards: 1, IdleTicks: 1 << 30, Boundaries: [][]byte{[]byte("m")}})
	w.awaitVersion(t)
	w.put(t, w.nodes[0], "z")
	w.pass(t, time.Second)
	w.dropRaft(func(group uint64, _, _ int) bool { return group == 2 })
	for _, n := range w.nodes {
		must(t, n.crashFor(electionTimeout, deathNoticed))
	}
	w.until(t, time.Minute, "another sequencer", func() bool { return w.sequencer() != nil && w.everyNode((*simNode).up) })
	const puts = 20
	for i := range puts {
		w.put(t, w.sequencer(), fmt.Sprint("a", i))
	}
	w.pass(t, time.Second)
	var r recovered
	must(t, r.rehearse([]*simNode{w.nodes[0], w.nodes[3], w.nodes[4]}))
	if len(r.kvs) != 1+puts && !r.acceptedLoss {
		t.Errorf("the recovery keeps %d of %d keys without asking", len(r.kvs), 1+puts)
	}
}

// The leader's node survives alone. A transaction that cannot commit holds back the grant of a put, so
// the logs lack a revision, and have a later put that no client saw succeed.
func TestRecoveryDropsWhatItsLeaderGaveUpWithoutAsking(t *testing.T) {
	w := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0, 0, 0}}).w
	survivor := w.nodes[0]
	for i := range 3 {
		w.put(t, survivor, keyIn(i, "marks the range"))
	}
	w.pass(t, 5*roundTrip)
	w.dropRaft(func(uint64, int, int) bool { return true })
	for _, req := range []*mvcc.Request{putTxn(2), putOf(keyIn(0, "held"), 0), putOf(keyIn(2, "logged"), 0)} {
		survivor.core.Router.Start(req, inline, func(_ *mvcc.Result, err error) {
			if err == nil {
				t.Errorf("%v succeeded without a quorum", req)
			}
		})
		w.pass(t, 5*roundTrip)
	}
	var early, late recovered
	must(t, early.rehearse([]*simNode{survivor}))
	if !early.acceptedLoss {
		t.Errorf("the leader may yet answer, and the recovery drops %d changes without asking", early.dropped)
	}
	w.pass(t, 3*electionTimeout)
	must(t, late.rehearse([]*simNode{survivor}))
	if late.dropped != 1 || late.acceptedLoss {
		t.Errorf("the recovery drops %d changes, and asks: %v", late.dropped, late.acceptedLoss)
	}
}
