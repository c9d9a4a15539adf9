package simulation

import (
	"fmt"
	"testing"
	"time"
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
