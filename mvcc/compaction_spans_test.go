package mvcc

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// runPass runs a pass to its end.
func runPass(t testing.TB, s *Store, to Thresholds, maxEvents int) (pass GCPass) {
	t.Helper()
	err := s.GC.BeginPass(to)
	for err == nil && !pass.Ended {
		pass, err = s.GC.StepPass(maxEvents)
	}
	if err != nil {
		t.Fatal(err)
	}
	return pass
}

// checkSpan compares the reads and events of a span at a revision with what was written.
func (h *compactionTest) checkSpan(start, end string, rev int64, compacted bool) {
	h.t.Helper()
	var want, got []*mvccpb.KeyValue
	wantEvents, gotEvents := 0, 0
	v, err := h.s.View(rev)
	if err != nil && compacted {
		return
	} else if err != nil {
		h.t.Fatal(err)
	}
	defer v.Close()
	for _, key := range slices.Sorted(maps.Keys(h.versions)) {
		if key < start || key >= end {
			continue
		}
		kv := at(h.versions[key], rev)
		if kv != nil {
			want = append(want, kv)
		}
		for _, view := range []View{v, &Latest{h.s, rev}} {
			if found, err := view.Get([]byte(key)); errors.Is(err, ErrCompacted) != compacted || !compacted && !proto.Equal(found, kv) {
				h.t.Fatalf("%q at %d is %v, %v; want %v, compacted %t", key, rev, found, err, kv, compacted)
			}
		}
		for _, version := range h.versions[key] {
			if version.rev > rev {
				wantEvents++
			}
		}
	}
	scanErr := v.Scan([]byte(start), []byte(end), ScanOptions{}, func(kv *mvccpb.KeyValue) (bool, error) {
		got = append(got, kv)
		return true, nil
	})
	count, countErr := v.Count([]byte(start), []byte(end))
	eventsErr := h.s.Events([]byte(start), []byte(end), rev-1, h.rev, true, func(e Event) (bool, error) {
		if e.Revision > rev {
			gotEvents++
		}
		return true, nil
	})
	if compacted && errors.Is(scanErr, ErrCompacted) && errors.Is(countErr, ErrCompacted) && errors.Is(eventsErr, ErrCompacted) {
		return
	}
	same := func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }
	if err := errors.Join(scanErr, countErr, eventsErr); compacted || err != nil || count != int64(len(want)) || !slices.EqualFunc(got, want, same) || gotEvents != wantEvents {
		h.t.Fatalf("[%s, %s) at %d, compacted %t: %v and %d events, %v; want %v and %d", start, end, rev, compacted, got, gotEvents, err, want, wantEvents)
	}
}

// indexRowsBelowThresholds counts the rows that no watch or pass needs.
func indexRowsBelowThresholds(t testing.TB, s *Store) (n int) {
	t.Helper()
	lower, upper := EventSpan(0, latestRevision)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		t.Fatal(err)
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		if rev, _, key, _ := splitEventKey(it.Key()); s.GC.Thresholds().HidesKey(rev, key) {
			n++
		}
	}
	return n
}

// Spans are compacted at their own times, with writes, reads and crashes between the steps.
func TestEachSpanKeepsItsOwnHistory(t *testing.T) {
	bounds := []string{"k", "k07", "k08", "k21", "k33", "l"}
	for seed := range uint64(24) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			h := newCompactionTest(t, seed)
			spans := make([]ThresholdSpan, len(bounds)-1)
			for i := range spans {
				spans[i] = ThresholdSpan{Start: []byte(bounds[i]), End: []byte(bounds[i+1])}
			}
			check := func() {
				s := spans[h.rng.IntN(len(spans))]
				rev := min(max(s.Revision-1+h.rng.Int64N(4), 1), h.rev)
				h.checkSpan(string(s.Start), string(s.End), rev, rev < s.Revision)
			}
			for range 12 {
				for range 20 {
					h.write()
				}
				for i := range spans {
					if keepsAll := seed%2 == 0 && i == 1; !keepsAll && h.rng.IntN(2) == 0 {
						spans[i].Revision += h.rng.Int64N(h.rev - spans[i].Revision + 1)
					}
				}
				to := ThresholdsOf(spans, ThresholdsOf(spans, h.rev).Lowest(nil, nil))
				if err := h.s.GC.BeginPass(to); err != nil {
					t.Fatal(err)
				}
				for range h.rng.IntN(12) {
					if _, err := h.s.GC.StepPass(1 + h.rng.IntN(8)); err != nil {
						t.Fatal(err)
					}
					if s := spans[h.rng.IntN(len(spans))]; h.rng.IntN(10) == 0 { // as if a snapshot had brought the same versions
						r, b := h.s.Replace(s.Start, s.End, 0), h.db.NewBatch()
						if err := errors.Join(r.Begin(b), b.Commit(pebble.Sync), b.Close(), r.Finish()); err != nil {
							t.Fatal(err)
						}
					}
					h.write()
					check()
				}
				if h.rng.IntN(3) == 0 {
					h.crash()
					check()
					continue
				}
				runPass(t, h.s, to, 1+h.rng.IntN(30))
				garbage, err := h.s.Garbage()
				if rows := indexRowsBelowThresholds(t, h.s); err != nil || garbage > 0 || rows > 0 || to.Exceeds(h.s.GC.Removed()) {
					t.Fatalf("after a pass to %v, %d versions and %d index rows are left: %v", to, garbage, rows, err)
				}
				for range 10 {
					check()
				}
			}
		})
	}
}

// A snapshot of the upper keys arrives after every step, as on a node that is being filled.
func TestSnapshotsDoNotStarveTheCompactionOfOtherKeys(t *testing.T) {
	boundary := []byte("k21")
	for seed := range uint64(12) {
		h := newCompactionTest(t, seed)
		for range 3 {
			for range 40 {
				h.write()
			}
			rev := h.rev - 5
			to := UniformThresholds(rev)
			crashes, steps := h.rng.IntN(2) == 0, math.MaxInt
			if crashes {
				steps = 3 + h.rng.IntN(4) // within the second pass
			}
			for passes := 0; steps > 0 && h.s.GC.Removed().Lowest(nil, boundary) < rev; passes++ {
				if passes == 2 {
					t.Fatalf("seed %d: two passes to %d have removed %v", seed, rev, h.s.GC.Removed())
				}
				err := h.s.GC.BeginPass(to)
				for pass := (GCPass{}); err == nil && !pass.Ended && steps > 0; steps-- {
					pass, err = h.s.GC.StepPass(8)
					r, b := h.s.Replace(boundary, nil, 0), h.db.NewBatch()
					err = errors.Join(err, r.Begin(b), b.Commit(pebble.Sync), b.Close(), r.Finish())
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if crashes {
				h.crash()
			}
			runPass(t, h.s, to, 30)
			garbage, err := h.s.Garbage()
			if rows := indexRowsBelowThresholds(t, h.s); err != nil || garbage > 0 || rows > 0 {
				t.Fatalf("seed %d: %d versions and %d index rows are left: %v", seed, garbage, rows, err)
			}
			h.checkSpan("k", "l", rev, false)
		}
	}
}

// A pass reads the revisions that some span needs, and none of those between them.
func TestAPassSkipsTheHistoryThatOthersKeep(t *testing.T) {
	db, s := openStore(t, vfs.NewMem(), NoHost, Options{})
	defer db.Close()
	const revisions = 4000
	b := db.NewBatch()
	for rev := int64(2); rev <= revisions; rev++ {
		e := Effect{Key: []byte{"ab"[rev%2]}, Version: rev / 2}
		if rev > 3 {
			e.CreateRevision, e.Prior = 2+rev%2, Place{Revision: rev - 2}
		}
		if err := s.Apply(b, rev, []Effect{e}); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	floors := func(a, b int64) Thresholds { return ThresholdsWithin([]byte("a"), []byte("b"), a, b) }
	runPass(t, s, floors(revisions-100, 10), 1000)
	if pass := runPass(t, s, floors(revisions, 110), 1000); pass.Collected > 102 || pass.Skipped > 102 {
		t.Errorf("a pass over 200 revisions has collected %d events and skipped %d", pass.Collected, pass.Skipped)
	}
	if garbage, err := s.Garbage(); garbage > 0 || err != nil {
		t.Errorf("%d versions are left: %v", garbage, err)
	}
}

// A list goes on while its keys are deleted and compacted, and a neighbour keeps its history.
func TestAPinnedListOutlivesTheCompactionOfItsSpan(t *testing.T) {
	h := newHistory(t)
	key := func(i int) string { return fmt.Sprintf("t/%05d", i) }
	const dead, live = 1500, 1500
	for i := range dead + live {
		h.put(key(i), "v")
	}
	h.delete(key(0), key(dead)) // the scan passes these, and then turns to the counts
	v, err := h.s.View(h.rev)
	if err == nil {
		err = v.pin()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	h.delete(key(dead), key(dead+live))
	h.put("t/last", "v")
	runPass(t, h.s, ThresholdsWithin([]byte("t/"), []byte("t0"), h.rev, 0), 1000)
	found := 0
	err = v.Scan([]byte("t/"), []byte("t0"), ScanOptions{}, func(*mvccpb.KeyValue) (bool, error) {
		found++
		return true, nil
	})
	if err != nil || found != live {
		t.Errorf("the list has %d keys, want %d: %v", found, live, err)
	}
}
