package counts

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestCutterLosesNothing(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 7))
	for range 200 {
		cut := cutter{runKeys: 12 + rng.Int64N(40), forgotten: rng.Int64N(50)}
		var changes []keyChange
		rev := int64(0)
		for i := range rng.IntN(200) {
			for n := range 1 + rng.IntN(3) { // created, deleted, created again
				rev++
				changes = append(changes, keyChange{fmt.Appendf(nil, "k%04d", i), rev, int64(1 - 2*(n%2))})
			}
		}
		count, h := fold(changes, cut.forgotten)
		runs := cut.runsOf([]byte("a"), changes)
		if start := runs[0].start; string(start) != "a" {
			t.Fatalf("the first run starts at %q", start)
		}
		var got history
		for i, r := range runs {
			count -= r.count
			got = merged(&got, &r.hist)
			if i > 0 && (bytes.Compare(runs[i-1].maxKey, r.start) >= 0 || !bytes.Equal(r.start, r.minKey)) {
				t.Fatalf("run %q after one up to %q", r.start, runs[i-1].maxKey)
			}
			if r.weight >= r.splitAt {
				t.Fatalf("run %q of weight %d wants a split at %d", r.start, r.weight, r.splitAt)
			}
			weight, splitAt := r.weight, r.splitAt
			if cut.fold(r); r.weight != weight || r.splitAt != splitAt {
				t.Fatalf("run %q: made with weight %d of %d, weighs %d of %d", r.start, weight, splitAt, r.weight, r.splitAt)
			}
		}
		if count != 0 || !got.equalAfter(&h, 0) {
			t.Fatalf("%d keys or some history are missing", count)
		}
		r := &run{hist: h}
		r.count, _ = fold(changes, cut.forgotten)
		var rejoined []keyChange
		for _, p := range cut.partition(changes, splitParts) {
			rejoined = append(rejoined, p.changes...)
		}
		if !agrees(r, rejoined, cut.forgotten) {
			t.Fatal("the parts do not agree with the whole")
		}
		if len(changes) > 0 && agrees(r, changes[1:], cut.forgotten) {
			t.Fatal("parts agree that lack a change")
		}
	}
}

func TestCutChanges(t *testing.T) {
	var changes []keyChange
	for _, k := range []string{"b", "b", "d"} {
		changes = append(changes, keyChange{key: []byte(k)})
	}
	for key, want := range map[string]int{"a": 0, "b": 0, "c": 2, "d": 2, "e": 3} {
		below, rest := cutChanges(changes, []byte(key))
		if len(below) != want || len(below)+len(rest) != len(changes) {
			t.Errorf("%d below %q, %d not", len(below), key, len(rest))
		}
		if cap(below) != len(below) {
			t.Errorf("what is added below %q would be written over the rest", key)
		}
	}
}
