package mvcc

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

// replaceVersions installs a snapshot: the versions of [start, end) are removed, and those that
// source has in [start, keep) take their place.
func replaceVersions(t *testing.T, s, source *Store, start, keep, end string) {
	t.Helper()
	r := s.Replace([]byte(start), []byte(end), 0)
	b := s.db.NewBatch()
	lower, upper := VersionSpan([]byte(start), []byte(end))
	if err := errors.Join(r.Begin(b), b.DeleteRange(lower, upper, nil)); err != nil {
		t.Fatal(err)
	}
	lower, upper = VersionSpan([]byte(start), []byte(keep))
	it, err := source.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		err = errors.Join(err, b.Set(it.Key(), it.Value(), nil))
	}
	if err := errors.Join(err, it.Close(), b.Commit(pebble.Sync), r.Finish()); err != nil {
		t.Fatal(err)
	}
}

// A snapshot leaves the event rows of the versions that it removes. No restart may count them.
func TestCountsAfterANarrowerSnapshot(t *testing.T) {
	source := newHistory(t)
	source.put("a", "v")
	for i := range 20 {
		source.put(fmt.Sprint("n", i), "v")
	}
	for _, between := range []string{"nothing", "restart", "crash"} {
		for _, first := range []string{"restart", "crash"} {
			t.Run(fmt.Sprintf("%s between, %s after", between, first), func(t *testing.T) {
				s := newStore(t)
				reopen := func(how string) {
					var err error
					if how == "restart" {
						err = s.Close()
					}
					if err == nil && how != "nothing" {
						s, err = Open(s.db, NoHost, Options{})
					}
					if err != nil {
						t.Fatal(err)
					}
				}
				replaceVersions(t, s, source.s, "a", "z", "z")
				reopen(between)
				replaceVersions(t, s, source.s, "a", "m", "z")
				for i, how := range []string{first, "restart", "restart"} {
					reopen(how)
					if n, err := s.counts.count(s.counts.keys(), nil, nil, latestRevision); n != 1 || err != nil {
						t.Fatalf("after start %d the count is %d (%v), want 1", i+1, n, err)
					}
				}
			})
		}
	}
}

// A replica can apply its log below the floor of a gap: after a crash has interrupted a snapshot, or
// if the snapshot's sender was behind its own GC threshold. Counts and splits must follow.
func TestCountsFollowChangesBelowAGap(t *testing.T) {
	const floor, last = 40, 70
	for seed := range uint64(60) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng, h := rand.New(rand.NewPCG(seed, 0)), newHistory(t)
			key := func() string { return string(rune('a' + rng.IntN(20))) }
			commit := func(stage func(*pebble.Batch) error) error {
				b := h.s.db.NewBatch()
				return errors.Join(stage(b), b.Commit(pebble.NoSync), b.Close())
			}
			reopen := func() (err error) {
				h.s, err = Open(h.s.db, NoHost, Options{Counts: counts.Options{RunKeys: 6}})
				return err
			}
			for range 10 {
				h.put(key(), "v")
			}
			r := h.s.Replace(nil, nil, floor)
			if err := errors.Join(commit(r.Begin), []func() error{reopen, r.Finish}[seed%2]()); err != nil {
				t.Fatal(err)
			}
			for h.rev < last {
				var err error
				switch rng.IntN(20) {
				case 0:
					err = reopen()
				case 1:
					err = errors.Join(h.s.Close(), reopen())
				case 2:
					err = h.s.EnsureBoundary([]byte(key()))
				case 3:
					err = errors.Join(h.s.PrepareBoundary([]byte(key())), h.s.counts.index.Maintain(h.s.counts.keys(), maintainRuns))
				case 4, 5, 6, 7, 8, 9, 10:
					h.delete(key(), "")
				default:
					h.put(key(), "v")
				}
				if err != nil {
					t.Fatalf("at revision %d: %v", h.rev, err)
				}
			}
			for rev := int64(floor); rev <= last; rev++ {
				start := []byte(key())
				want, scanErr := h.s.counts.keys().CountAt(start, nil, rev, 0, nil)
				got, err := h.s.counts.count(h.s.counts.keys(), start, nil, rev)
				if err = errors.Join(err, scanErr); got != want || err != nil {
					t.Fatalf("the count from %q at revision %d is %d (%v), want %d", start, rev, got, err, want)
				}
			}
		})
	}
}

// A run that is cut below a gap's floor loses the revision of its last change. If it is stored before
// the boundary of a split, the other half must still count its older revisions.
func TestCountsOfASplitBelowAGapSurviveACrash(t *testing.T) {
	h := newHistory(t)
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	putAt := func(rev int64, key string) {
		h.rev, h.env.Current = rev-1, rev-1
		h.put(key, "v")
	}
	putAt(2, "x")
	putAt(3, "a")
	r, b := h.s.Replace(nil, nil, 40), h.s.db.NewBatch()
	must(r.Begin(b), b.Commit(pebble.NoSync), b.Close(), r.Finish())
	putAt(30, "i")
	putAt(45, "d")
	must(h.s.PrepareBoundary([]byte("g")), h.s.Close())
	must(h.s.EnsureBoundary([]byte("m")))
	putAt(20, "y")
	s, err := Open(h.s.db, NoHost, Options{})
	must(err)
	if n, err := s.counts.count(s.counts.keys(), nil, nil, 45); n != 5 || err != nil {
		t.Errorf("the count is %d (%v), want 5", n, err)
	}
}
