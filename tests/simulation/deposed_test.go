package simulation

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// readsStale asks a sequencer that was deposed and does not know it. The answer to a round that
// it began before is under way for longer than the election of another one, and a read comes
// to it meanwhile. It returns whether that read lacks what was written before it.
func readsStale(t *testing.T, opt Options) bool {
	t.Helper()
	opt.Nodes, opt.Shards = 3, 1
	w := quiet(t, opt)
	w.put(t, w.nodes[0], "before")
	w.pass(t, 10*time.Millisecond) // every replica applies it, so the first read waits for the round alone
	old := w.sequencer()
	voter, other := w.nodes[(old.index+1)%3], w.nodes[(old.index+2)%3]

	// What is said to the old sequencer from here on does not arrive, and is remembered.
	deliver := w.net.deliver
	var late []any
	w.net.deliver = func(from, to int, msg any) {
		switch {
		case to != old.index:
			deliver(from, to, msg)
		case from == voter.index:
			late = append(late, msg)
		}
	}
	first := w.read(t, old, "before")
	w.pass(t, 10*time.Millisecond)
	answers := late

	w.net.isolate(old.index, voter.index, other.index)
	w.stream(old.index, voter.index).breakWithin(deathNoticed)
	w.stream(old.index, other.index).breakWithin(deathNoticed)
	w.until(t, 10*time.Second, "another sequencer", func() bool { return serves(voter) || serves(other) })
	w.put(t, voter, "after")
	if !serves(old) {
		t.Fatal("the old sequencer knows that it is deposed")
	}

	second := w.read(t, old, "after")
	w.pass(t, 5*time.Millisecond)
	for _, msg := range answers {
		deliver(voter.index, old.index, msg)
	}
	w.pass(t, 5*time.Millisecond)
	if first() != 1 {
		t.Error("the read that the round was for is not answered")
	}
	w.net.deliver = deliver
	w.net.heal()
	w.until(t, 10*time.Second, "an answer", func() bool { return second() >= 0 })
	return second() == 0
}

// read asks a node for a key and returns how many there are of it, below 0 until it is answered.
func (w *world) read(t *testing.T, at *simNode, key string) (kvs func() int) {
	n := -1
	at.core.Router.Start(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte(key)}}, func(f func()) { f() }, func(res *mvcc.Result, err error) {
		if err != nil {
			t.Errorf("read of %s: %v", key, err)
			return
		}
		n = len(res.Range.Kvs)
	})
	return func() int { return n }
}

// serves says that a node's sequencer does, or believes it.
func serves(n *simNode) bool { return n.core.Placement.Stats().Phase == "serving" }

// TestDeposedSequencerAnswersNobodyNew: a round confirms that a sequencer leads for those
// who asked before it began (R1).
func TestDeposedSequencerAnswersNobodyNew(t *testing.T) {
	for seed := uint64(1); seed <= 10; seed++ {
		if readsStale(t, Options{Seed: seed}) {
			t.Errorf("seed %d: a read misses what was written before it", seed)
		}
		if !readsStale(t, Options{Seed: seed, Plant: ConfirmedByOldRound}) {
			t.Errorf("seed %d: it is not noticed that an old round confirms a new one", seed)
		}
	}
}

// readsBehindVote has a node ask the sequencer that it followed after it has voted for another,
// of which it has not heard yet. It returns whether the read lacks what was written before it.
func readsBehindVote(t *testing.T, opt Options) bool {
	t.Helper()
	opt.Nodes, opt.Shards = 3, 1
	w := quiet(t, opt)
	w.put(t, w.nodes[0], "before")
	old := w.sequencer()
	// Of those that are left the first stands for election, the other votes.
	left := slices.DeleteFunc(slices.Clone(w.nodes), func(n *simNode) bool { return n == old })
	other, voter := left[0], left[1]
	// The keys' leader is where the next sequencer will be.
	if at := w.leads(1); at != other {
		at.core.Ranges.Leaders.Transfer(1, other.id(), func(error) {})
	}
	w.until(t, 10*time.Second, "the keys' leader", func() bool { return w.leads(1) == other })
	w.put(t, other, "before")

	// The old sequencer and the voter speak with each other, but its Raft messages are lost.
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		if from != old.index && to != old.index {
			deliver(from, to, msg)
		}
	}
	w.net.isolate(old.index, other.index)
	w.stream(old.index, other.index).breakWithin(deathNoticed)
	voter.core.Ranges.NodeGone(old.id())
	// What the next sequencer says to the voter is under way.
	words := w.stream(voter.index, other.index)
	words.up = false
	w.until(t, 10*time.Second, "another sequencer", func() bool { return serves(other) })
	w.put(t, other, "after")
	if !serves(old) {
		t.Fatal("the old sequencer knows that it is deposed")
	}
	found := w.read(t, voter, "after")
	w.pass(t, 20*time.Millisecond)

	words.connect()
	w.net.deliver = deliver
	w.net.heal()
	w.until(t, 10*time.Second, "an answer", func() bool { return found() >= 0 })
	return found() == 0
}

// TestVoterConfirmsSequencer: what a sequencer says to a node that is a majority together with
// it needs no round, for the node itself looks whether it has voted for another (R1).
func TestVoterConfirmsSequencer(t *testing.T) {
	for seed := uint64(1); seed <= 10; seed++ {
		if readsBehindVote(t, Options{Seed: seed}) {
			t.Errorf("seed %d: a read misses what was written before it", seed)
		}
		if !readsBehindVote(t, Options{Seed: seed, Plant: TermNotChecked}) {
			t.Errorf("seed %d: it is not noticed that a node does not look at its vote", seed)
		}
	}
}
