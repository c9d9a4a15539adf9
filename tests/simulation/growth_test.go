package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// readsStaleAfterGrowth adds two members, and then cuts off the sequencer together with as many
// founders as made a quorum before. It reports whether a read on that side misses what the
// others have written since.
//
// With oldQuorum the sequencer acts as if that quorum still counted: its heartbeats are
// answered in the name of the members that it cannot reach.
func readsStaleAfterGrowth(t *testing.T, seed uint64, founders int, oldQuorum bool) bool {
	t.Helper()
	w := quiet(t, Options{Seed: seed, Nodes: founders, Shards: 1, MemberChanges: 1})
	if oldQuorum {
		w.auditor = nil // as with every planted bug: the read must show it
	}
	w.operator.left = 0
	w.pass(t, 3*time.Second)
	for range 2 {
		w.operator.add(true)
		w.until(t, 20*time.Second, "a promotion", func() bool { return w.operator.doing == "" })
	}
	old := w.sequencer()
	w.put(t, old, "before")
	w.pass(t, 10*time.Millisecond)
	minority := []*simNode{old}
	if founders == 3 {
		minority = append(minority, w.nodes[(old.index+1)%founders])
	}
	majority := slices.DeleteFunc(slices.Clone(w.nodes), func(n *simNode) bool { return slices.Contains(minority, n) })

	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		if slices.Contains(minority, w.nodes[from]) == slices.Contains(minority, w.nodes[to]) {
			deliver(from, to, msg)
			return
		}
		for _, m := range msg.(*frame).messages {
			if oldQuorum && from == old.index && m.group == 0 && m.GetType() == raftpb.MsgHeartbeat {
				old.core.Ranges.Receive(0, m.GetFrom(), &raftpb.Message{
					Type: raftpb.MsgHeartbeatResp.Enum(), From: m.To, To: m.From, Term: m.Term, Context: m.Context})
			}
		}
	}
	// The majority sees its connections break, so it elects before the sequencer steps down.
	for _, a := range minority {
		for _, b := range majority {
			w.stream(a.index, b.index).up = false
			b.peers.lost(a.index)
		}
	}
	w.until(t, 10*time.Second, "another sequencer", func() bool { return slices.ContainsFunc(majority, serves) })
	w.put(t, majority[0], "after")
	if !serves(old) {
		t.Fatal("the old sequencer knows that it is deposed")
	}
	found := w.read(t, minority[len(minority)-1], "after")
	// A follower first probes the other voters. The sequencer then falls back to a round of its own.
	w.pass(t, 3*tickInterval)

	w.net.deliver = deliver
	for _, a := range minority {
		for _, b := range majority {
			a.peers.lost(b.index)
			w.stream(a.index, b.index).connect()
		}
	}
	w.until(t, 10*time.Second, "an answer", func() bool { return found() >= 0 })
	return found() == 0
}

// The shortcuts of R1, for a sole voter and for two of three, end when the group grows.
func TestGrowthEndsTheSequencersShortcuts(t *testing.T) {
	for _, founders := range []int{1, 3} {
		t.Run(fmt.Sprint(founders), func(t *testing.T) {
			for seed := uint64(1); seed <= 3; seed++ {
				if readsStaleAfterGrowth(t, seed, founders, false) {
					t.Errorf("seed %d: a read misses what was written before it", seed)
				}
				if !readsStaleAfterGrowth(t, seed, founders, true) {
					t.Errorf("seed %d: it is not noticed that the old quorum still counts", seed)
				}
			}
		})
	}
}
