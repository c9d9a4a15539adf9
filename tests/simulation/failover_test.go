package simulation

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/replica"
)

// quiet is a cluster in which nothing happens that a test does not ask for.
func quiet(t *testing.T, opt Options) *world {
	t.Helper()
	opt.Network = NetworkOptions{MinDelay: 200 * time.Microsecond, MaxDelay: 2 * time.Millisecond}
	w, err := newWorld(opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.close(); err != nil {
			t.Error(err)
		}
	})
	return w
}

// until lets time pass until something is so, and returns how long that took. Work and
// syncs take no time, messages do.
func (w *world) until(t *testing.T, within time.Duration, what string, is func() bool) time.Duration {
	t.Helper()
	began := w.time.now
	for {
		for again := true; again; {
			again = false
			for _, n := range w.nodes {
				for shard := 0; !n.down && shard < n.core.Store.Workers(); shard++ {
					worked, err := n.runRound(shard)
					if err != nil {
						t.Fatal(err)
					}
					synced, err := n.core.Store.SyncNext(shard)
					if err != nil {
						t.Fatal(err)
					}
					again = again || worked || synced
				}
			}
		}
		if w.fail != nil {
			t.Fatal(w.fail)
		}
		if is() {
			return w.time.now - began
		}
		if !w.time.fire() || w.time.now > began+within {
			t.Fatalf("not within %v: %s; %s", within, what, w.pending())
		}
	}
}

// leads is the node that leads a range and is registered with the sequencer, nil if none
// does. It wakes no range.
func (w *world) leads(rangeID uint64) *simNode {
	leader, _ := w.leader(rangeID)
	return leader
}

// leader is leads, with its term.
func (w *world) leader(rangeID uint64) (leader *simNode, term uint64) {
	for _, n := range w.nodes {
		if n.down || !slices.Contains(n.core.Ranges.Loaded(), rangeID) {
			continue
		}
		n.core.Store.Post(rangeID, &replica.AskStatus{Done: func(s replica.Status, err error) {
			if err == nil && s.Registered {
				leader, term = n, s.Raft.Term
			}
		}})
		for worked := true; worked; {
			worked = false
			for shard := range n.core.Store.Workers() {
				again, err := n.runRound(shard)
				w.failedIf(err)
				worked = worked || again
			}
		}
	}
	return leader, term
}

// put writes a key through a node.
func (w *world) put(t *testing.T, n *simNode, key string) {
	t.Helper()
	w.ask(t, n, &mvcc.Request{Put: &pb.PutRequest{Key: []byte(key), Value: []byte("v")}})
}

// ask has a node answer a request.
func (w *world) ask(t *testing.T, n *simNode, req *mvcc.Request) (res *mvcc.Result) {
	t.Helper()
	var err error
	done := false
	n.core.Router.Start(req, func(f func()) { f() }, func(r *mvcc.Result, e error) { done, res, err = true, r, e })
	w.until(t, time.Minute, "an answer", func() bool { return done })
	if err != nil {
		t.Fatalf("%v: %v", req, err)
	}
	return res
}

// split cuts the keyspace.
func (w *world) split(t *testing.T, keys ...string) {
	t.Helper()
	for _, key := range keys {
		done := false
		startSplit(w.nodes[0].core.Router, w.nodes[0].core.Client, []byte(key), func(_ *placementpb.SplitResult, err error) {
			if err != nil {
				t.Fatalf("split at %s: %v", key, err)
			}
			done = true
		})
		w.until(t, time.Minute, "a split", func() bool { return done })
	}
}

// leadElsewhere moves a range's leader away from the sequencer's node, where it is elected first.
func (w *world) leadElsewhere(t *testing.T, rangeID uint64) {
	t.Helper()
	w.placeLeader(t, rangeID, w.nodes[(w.sequencer().index+1)%len(w.nodes)])
	w.pass(t, 10*time.Millisecond)
}

// failedOver is within what time a range whose leader's process is killed has another one
// that is registered, also if the sequencer was there.
const failedOver = 300 * time.Millisecond

// usually is within what time half of the ranges have one, if the sequencer lives: an
// election takes two messages there and back, and nobody waits for a tick.
const usually = 50 * time.Millisecond

// failOver kills the node that leads a range, and returns how long the range is without a
// leader that is registered, and whether the sequencer was there.
func failOver(t *testing.T, opt Options) (took time.Duration, sequencerToo bool) {
	opt.Shards = 1
	w := quiet(t, opt)
	w.put(t, w.nodes[opt.Seed%uint64(opt.Nodes)], "a")
	if opt.Seed%4 < 2 {
		w.leadElsewhere(t, 1)
	}
	// Some time after the last tick of each.
	w.time.now += w.upTo(tickInterval)
	victim, s := w.leads(1), w.sequencer()
	if err := victim.crashFor(maxDown, deathNoticed); err != nil {
		t.Fatal(err)
	}
	took = w.until(t, 10*time.Second, "another leader is registered", func() bool {
		return w.sequencer() != nil && w.leads(1) != nil && w.leads(1) != victim
	})
	t.Logf("seed %d, %d nodes, the sequencer was there: %v; %v", opt.Seed, opt.Nodes, victim == s, took)
	return took, victim == s
}

// failOvers returns how long fail-overs take in clusters of three and of five, ascending:
// where the sequencer lives, and where it dies too.
func failOvers(t *testing.T, plant Plant) (alone, with []time.Duration) {
	for seed := uint64(1); seed <= 20; seed++ {
		took, sequencerToo := failOver(t, Options{Seed: seed, Nodes: 3 + int(seed%2)*2, Plant: plant})
		if sequencerToo {
			with = append(with, took)
		} else {
			alone = append(alone, took)
		}
	}
	slices.Sort(alone)
	slices.Sort(with)
	return alone, with
}

// TestRangesHaveALeaderSoonAfterOneIsKilled: a process that dies is seen by its broken
// connections, before any timeout.
func TestRangesHaveALeaderSoonAfterOneIsKilled(t *testing.T) {
	alone, with := failOvers(t, NoPlant)
	if len(alone) == 0 || len(with) == 0 {
		t.Fatalf("not both cases were there: %v, %v", alone, with)
	}
	if longest := max(alone[len(alone)-1], with[len(with)-1]); longest > failedOver {
		t.Errorf("it took %v", longest)
	}
	if half := alone[len(alone)/2]; half > usually {
		t.Errorf("half of them took %v", half)
	}
}

// TestLeaderThatIsNotForgottenIsNoticed: where replicas do not vote while they know of a
// leader that is gone, each has to stand for election before one can win. That costs time and
// nothing else, so only this finds it.
func TestLeaderThatIsNotForgottenIsNoticed(t *testing.T) {
	alone, _ := failOvers(t, LeaderNotForgotten)
	if half := alone[len(alone)/2]; half <= usually {
		t.Errorf("half of them took %v", half)
	}
}

// TestRangesGoOnWithoutElectionWhenTheSequencerDies: a leader that lives elsewhere only
// registers with the next sequencer (R3).
func TestRangesGoOnWithoutElectionWhenTheSequencerDies(t *testing.T) {
	for seed := uint64(1); seed <= 10; seed++ {
		w := quiet(t, Options{Seed: seed, Nodes: 3, Shards: 1})
		w.put(t, w.nodes[seed%3], "a")
		w.leadElsewhere(t, 1)
		s := w.sequencer()
		leader, term := w.leader(1)
		if err := s.crashFor(maxDown, deathNoticed); err != nil { // too long to win the election itself
			t.Fatal(err)
		}
		took := w.until(t, 10*time.Second, "the leader is registered with another sequencer", func() bool {
			return w.sequencer() != nil && w.sequencer() != s && w.leads(1) != nil
		})
		if now, nowTerm := w.leader(1); now != leader || nowTerm != term || took > failedOver {
			t.Errorf("seed %d: node %d led term %d, after %v node %d leads term %d", seed, leader.index, term, took, now.index, nowTerm)
		}
	}
}
