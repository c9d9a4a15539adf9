package simulation

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/range/replica"
)

// TestBlankReplicaVotesWhenItsLeaderIsGone: a node has missed a split, and the leader of the
// right half dies after it has spoken to the node and before it has sent a snapshot. The two
// nodes that are left elect another leader and serve the range.
func TestBlankReplicaVotesWhenItsLeaderIsGone(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, IdleTicks: 1000, KeepEntries: 2, MaxLogBytes: 1})
	late := w.nodes[2]
	must(t, late.crashFor(20*time.Second, deathNoticed))
	w.pass(t, 3*time.Second)
	w.split(t, "m")
	for range 100 {
		w.put(t, w.nodes[0], "a")
	}
	w.put(t, w.nodes[0], "z")
	w.opt.Plant = TruncatedForGood // no snapshot arrives
	w.until(t, 30*time.Second, "the node is back", func() bool { return !late.down })
	w.pass(t, 2*time.Second)
	var leader uint64
	must(t, late.askAll(func(_ uint64, s replica.Status, err error) {
		if err != nil {
			leader = s.Raft.Leader
		}
	}))
	if leader == 0 {
		t.Fatalf("no blank replica follows a leader: %s", late.replicas())
	}
	must(t, w.nodes[leader-1].crashFor(time.Hour, deathNoticed))
	w.opt.Plant = NoPlant
	w.pass(t, 3*time.Second)
	w.put(t, late, "z")
}
