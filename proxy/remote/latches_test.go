package remote

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// latchingRanges returns a server without replicas whose only range is led by n.
func latchingRanges(t *testing.T, n *node) *Ranges {
	cfg := newLayout([]string{""}, []uint64{2}).config(fakeWire{2: n})
	return newRanges(t, cfg)
}

func pointSpans(keys ...string) (spans []mvcc.Access) {
	for _, key := range keys {
		spans = append(spans, mvcc.Access{Start: []byte(key), End: []byte(key + "\x00"), Write: true})
	}
	return spans
}

func startLatch(r *Ranges, number uint64, spans []mvcc.Access) chan rangepb.LatchAnswer {
	answered := make(chan rangepb.LatchAnswer, 1)
	r.Latch(1, 1, &placementpb.TxnID{NodeId: 1, Number: number}, spans, func(a rangepb.LatchAnswer) { answered <- a })
	return answered
}

func TestALatchBringsTheHeadsOfAFewKeys(t *testing.T) {
	many := []string{"a", "b"}
	for i := range 15 {
		many = append(many, fmt.Sprint("c", i))
	}
	for name, c := range map[string]struct {
		keys    []string
		brought bool
	}{
		"the most keys": {many[:16], true},
		"one more":      {many, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			store, last := storeAfter(t, putOf("a", "1"), putOf("a", "2"))
			n := &node{t: t, store: store, latch: func(done func(rangepb.LatchAnswer)) { done(rangepb.LatchAnswer{Term: 1, Resolved: last}) }}
			r, spans := latchingRanges(t, n), pointSpans(c.keys...)
			a := <-startLatch(r, 1, spans)
			must(t, a.Err)
			reads := n.reads.Load()
			v, err := r.View(newest, []rangepb.Piece{{RangeID: 1, Epoch: 1, Resolve: a.Resolved, Heads: a.Heads}})
			must(t, err)
			defer v.Close()
			r.Prefetch(v, spans, true)
			present, err := v.Get([]byte("a"))
			must(t, err)
			absent, err := v.Get([]byte("b"))
			must(t, err)
			if present.GetModRevision() != last || present.GetVersion() != 2 || len(present.GetValue()) != 0 || absent != nil {
				t.Errorf("%s: the keys are %v and %v", name, present, absent)
			}
			if brought := n.reads.Load() == reads; brought != c.brought {
				t.Errorf("%s: %d reads followed the latch", name, n.reads.Load()-reads)
			}
		})
	}
}

func TestABrokenStreamReleasesOnlyTheLatchesThatItHasNotAnswered(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		asked := make(chan func(rangepb.LatchAnswer), 3)
		n := &node{t: t, unlatched: make(chan uint64, 9), latch: func(done func(rangepb.LatchAnswer)) { asked <- done }}
		r, span := latchingRanges(t, n), []mvcc.Access{{Start: []byte("a"), End: []byte("b")}}
		given := startLatch(r, 1, span)
		(<-asked)(rangepb.LatchAnswer{Term: 1})
		must(t, (<-given).Err)
		waiting := startLatch(r, 2, span)
		<-asked
		r.Close() // no release of the coordinator arrives
		if a := <-waiting; !isKind(a.Err, rangepb.Dropped) {
			t.Errorf("the waiting latch: %v", a.Err)
		}
		if synctest.Wait(); len(n.unlatched) != 1 {
			t.Errorf("%d latches were released", len(n.unlatched))
		}
	})
}

func TestACancelledLatchIsReleasedOnItsStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		asked := make(chan func(rangepb.LatchAnswer), 1)
		n := &node{t: t, unlatched: make(chan uint64, 9), latch: func(done func(rangepb.LatchAnswer)) { asked <- done }}
		peer := latchingRanges(t, n).dialGRPC(2)
		defer peer.Close()
		m := &rangepb.LatchRequest{ClusterId: cluster, RangeId: 1, Epoch: 1, Owner: &rangepb.Owner{NodeId: 1, Number: 1}, WantHeads: true}
		failed := make(chan error, 1)
		cancel := peer.Latch(m, func(_ *rangepb.LatchResponse, err error) { failed <- err })
		give := <-asked
		cancel()
		if synctest.Wait(); <-failed == nil || len(n.unlatched) != 1 {
			t.Errorf("%d latches were released", len(n.unlatched))
		}
		give(rangepb.LatchAnswer{Term: 1}) // too late
	})
}

func TestOnlyTheNewestGiverOfALatchIsToldOfItsRelease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := fakeWire{}
		for id, term := range map[uint64]uint64{2: 5, 3: 6, 4: 7} {
			give := func(done func(rangepb.LatchAnswer)) { done(rangepb.LatchAnswer{Term: term}) }
			nodes[id] = &node{t: t, unlatched: make(chan uint64, 8), latch: give}
		}
		r := newRanges(t, newLayout([]string{""}, []uint64{2, 3, 4}).config(nodes))
		expect := func(when string, want ...uint64) {
			t.Helper()
			r.Unlatch(1, &placementpb.TxnID{NodeId: 1, Number: 1})
			synctest.Wait()
			for id, n := range nodes {
				if told := len(n.unlatched) > 0; told != slices.Contains(want, id) {
					t.Errorf("%s: node %d was told: %v", when, id, told)
				} else if told {
					<-n.unlatched
				}
			}
		}
		latchAt := func(node uint64) {
			r.learnLeader(1, node)
			must(t, (<-startLatch(r, 1, nil)).Err)
		}
		expect("no giver is known", 2, 3, 4)
		latchAt(3)
		expect("one has given a latch", 3)
		latchAt(2)
		expect("a deposed leader has given one too", 3)
		latchAt(4)
		expect("the next leader has given one", 4)
	})
}

func TestALatchOfASoleReplicaIsReleasedThereOnceItsRangeHasOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		giverOf := func(term uint64) *node {
			return &node{t: t, unlatched: make(chan uint64, 1), latch: func(done func(rangepb.LatchAnswer)) { done(rangepb.LatchAnswer{Term: term}) }}
		}
		there, here := giverOf(1), giverOf(2)
		l := newLayout([]string{""}, []uint64{2})
		cfg := l.config(fakeWire{2: there})
		cfg.Local = here
		r := newRanges(t, cfg)
		must(t, (<-startLatch(r, 1, nil)).Err)
		r.Cut(l.setReplicas(1, 11))
		must(t, (<-startLatch(r, 2, nil)).Err)
		r.Cut(l.setReplicas(1, 11, 2, 21))
		r.Unlatch(1, &placementpb.TxnID{NodeId: 1, Number: 2})
		if synctest.Wait(); len(here.unlatched) != 1 || len(there.unlatched) != 0 {
			t.Errorf("%d latches were released here, and %d on the former leader", len(here.unlatched), len(there.unlatched))
		}
	})
}
