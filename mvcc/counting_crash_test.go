package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc/counts"
)

// skewedRange is a range that applies revisions at its own pace.
type skewedRange struct {
	start, end string
	applied    int64
	unbounded  bool // split off, but its boundary is not made yet
}

// skewedStore drives a store as an apply loop with several such ranges does.
type skewedStore struct {
	*history
	rng    *rand.Rand
	host   Host
	opts   Options
	ranges []*skewedRange
	used   map[int64]bool // revisions
	// removed is the highest GC threshold of a span. A snapshot brings no version back, so its floor is no lower.
	removed int64
	// damaged is set from damage to the counts until the next whole scrub.
	damaged bool
}

func (s *skewedStore) must(errs ...error) {
	s.t.Helper()
	if err := errors.Join(errs...); err != nil {
		s.t.Fatal(err)
	}
}

func (s *skewedStore) commit(stage func(*pebble.Batch) error) {
	s.t.Helper()
	b := s.s.db.NewBatch()
	s.must(stage(b), b.Commit(pebble.NoSync), b.Close())
}

// bound makes the boundaries of all ranges.
func (s *skewedStore) bound() {
	for _, r := range s.ranges {
		s.must(s.s.EnsureBoundary([]byte(r.start)))
		r.unbounded = false
	}
}

// advance gives the next write an unused revision above the range's last.
func (s *skewedStore) advance(r *skewedRange) {
	if r.unbounded {
		s.bound()
	}
	for r.applied += 1 + s.rng.Int64N(12); s.used[r.applied]; {
		r.applied++
	}
	s.used[r.applied] = true
	s.rev, s.env.Current = r.applied-1, r.applied-1
}

// crash opens the store again without closing it, and compares counts with the keys.
func (s *skewedStore) crash(from string) {
	var err error
	s.s, err = Open(s.s.db, s.host, s.opts)
	s.must(err)
	s.bound()
	if s.rng.IntN(2) == 0 { // a count restores histories
		s.compare(from)
	}
}

// compare compares counts with the keys, at revisions from the GC thresholds of these keys on.
func (s *skewedStore) compare(from string) {
	if s.damaged {
		return
	}
	to := []byte{from[0] + 1 + byte(s.rng.IntN(6))}
	for _, span := range []Access{{}, {Start: []byte(from)}, {Start: []byte(from), End: to}} {
		floor := s.s.Floor(span.Start, span.End)
		for _, rev := range []int64{floor, floor + s.rng.Int64N(100), 1 << 20} {
			want, scanErr := s.s.counts.keys().CountAt(span.Start, span.End, rev, 0, nil)
			got, err := s.s.counts.count(s.s.counts.keys(), span.Start, span.End, rev)
			s.must(scanErr, err)
			if got != want {
				s.t.Fatalf("the count of [%q, %q) at revision %d is %d, want %d", span.Start, span.End, rev, got, want)
			}
		}
	}
}

// scrub repairs all ranges. Nothing is uncommitted, so every revision counts as complete.
func (s *skewedStore) scrub() {
	s.bound()
	_, err := scrubSpan(s.s, nil, nil, 1<<20)
	s.must(err)
	s.damaged = false
}

// compact compacts as far as every range has applied.
func (s *skewedStore) compact() {
	rev := s.s.PendingFrom() - 1
	for _, r := range s.ranges {
		rev = min(rev, r.applied)
	}
	s.must(s.s.SetForgotten(rev))
	for range s.rng.IntN(3) {
		_, err := s.s.CompactStep(8)
		s.must(err)
	}
}

// raise gives a few keys from start on the GC threshold that their range has applied, and removes the
// versions that this allows.
func (s *skewedStore) raise(r *skewedRange, start string) {
	s.bound()
	s.materialise()
	end := min(string(rune(start[0])+1+s.rng.Int32N(4)), r.end)
	if r.applied <= s.s.Floor([]byte(start), []byte(end)) {
		return
	}
	s.must(s.s.reader.raiseThresholds(ThresholdsWithin([]byte(start), []byte(end), r.applied, 0), 0, pebble.NoSync))
	s.removed = max(s.removed, r.applied)
	s.s.counts.index.ForgetSpan([]byte(start), []byte(end), s.s.GC.Thresholds().Lowest)
	s.commit(func(b *pebble.Batch) error {
		var last []byte
		lower, upper := VersionSpan([]byte(start), []byte(end))
		return walkRows(s.s.db, lower, upper, nil, func(key, row []byte) error {
			prefix, rev, _, _ := splitVersionKey(key)
			superseded := bytes.Equal(prefix, last)
			last = bytes.Clone(prefix)
			if superseded || bytes.Equal(row, tombstoneRow) && rev < r.applied {
				return b.Delete(key, nil)
			}
			return nil
		})
	})
}

// deleter excises with a range deletion.
type deleter struct{ db *pebble.DB }

func (deleter) CheckExcise(_, _ []byte) error      { return nil }
func (d deleter) Excise(lower, upper []byte) error { return d.db.DeleteRange(lower, upper, nil) }

func (s *skewedStore) step(action, key string) {
	i := slices.IndexFunc(s.ranges, func(r *skewedRange) bool { return key < r.end })
	r := s.ranges[i]
	defer func() { s.t.Logf("%s %s in %+v", action, key, *r) }()
	switch action {
	case "put":
		s.advance(r)
		s.put(key, "v")
	case "delete":
		s.advance(r)
		s.delete(key, "")
	case "delete span":
		s.advance(r)
		s.env.SpanKeys = 1
		s.do(&Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(r.end)}})
	case "materialise":
		s.materialise()
	case "split":
		if key != r.start {
			s.bound()
			s.ranges = slices.Insert(s.ranges, i+1, &skewedRange{key, r.end, r.applied, true})
			r.end = key
		}
	case "merge":
		if i > 0 {
			s.bound()
			s.s.ReleaseBoundary([]byte(r.start))
			left := s.ranges[i-1]
			left.end, left.applied = r.end, max(left.applied, r.applied)
			s.ranges = slices.Delete(s.ranges, i, i+1)
		}
	case "snapshot":
		s.bound()
		s.materialise()
		replacement := s.s.Replace([]byte(r.start), []byte(r.end), max(s.rng.Int64N(r.applied+40), s.removed))
		s.commit(replacement.Begin)
		if s.rng.IntN(2) == 0 {
			s.crash(key)
		} else {
			s.must(replacement.Finish())
		}
	case "cut":
		s.must(s.s.PrepareBoundary([]byte(key)), s.s.counts.index.Maintain(s.s.counts.keys(), maintainRuns))
	case "close":
		s.must(s.s.Close())
	case "lose the index":
		s.must(s.s.db.DeleteRange([]byte{durable.EventPrefix}, []byte{durable.EventPrefix + 1}, nil))
		s.crash(key)
		s.must(RebuildIndex(s.s.db, deleter{s.s.db}))
		s.crash(key)
	case "raise a threshold":
		s.raise(r, key)
	case "compact":
		s.compact()
	case "damage":
		_, err := s.s.DamageForTesting(MismatchCounts, []byte(key), s.rng.IntN(5))
		s.must(err)
		s.damaged = true
		s.opts.DamagedForTesting = true // for the store after a crash
	case "scrub":
		s.scrub()
	case "scrub behind":
		s.bound()
		if _, err := scrubSpan(s.s, []byte(r.start), []byte(r.end), r.applied-s.rng.Int64N(min(r.applied, 20))); !errors.Is(err, ErrScrubLater) {
			s.must(err)
		}
	case "count":
		s.bound()
		s.compare(key)
	case "crash":
		s.crash(key)
	}
}

// Counts survive crashes while ranges apply out of step, split, merge, receive snapshots and
// remove history by span. The scrub finds nothing but damage, and repairs that.
func TestCountsOfSkewedRangesSurviveCrashes(t *testing.T) {
	seeds := uint64(500)
	if testing.Short() {
		seeds = 90
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := &skewedStore{
				history: newHistory(t),
				rng:     rand.New(rand.NewPCG(seed, 0)),
				host:    NoHost,
				opts:    Options{Counts: counts.Options{RunKeys: []int{3, 6, 100}[seed%3]}, RecentBytes: 1 << 16},
				ranges:  []*skewedRange{{start: "a", end: "z", applied: 1}},
				used:    map[int64]bool{},
			}
			s.opts.Counts.HistoryBytes = []int64{0, 0, 1, 1, 1500}[seed%5]
			s.host.OnMismatch = func(m Mismatch) {
				if !s.damaged && m.Kind != MismatchDeletion {
					t.Errorf("a mismatch without damage: %+v", m)
				}
			}
			// Each seed omits some actions, so that the others meet more often.
			actions := []string{"put", "put", "put", "put", "split", "crash"}
			for _, action := range []string{"delete", "delete span", "materialise", "merge", "merge", "snapshot", "cut", "compact", "damage", "scrub", "scrub behind",
				"count", "close", "lose the index", "raise a threshold", "raise a threshold"} {
				if s.rng.IntN(2) == 0 {
					actions = append(actions, action)
				}
			}
			s.crash("a")
			for range 100 {
				s.step(actions[s.rng.IntN(len(actions))], string(rune('a'+s.rng.IntN(20))))
			}
			s.crash("a")
			s.compare("a")
			s.scrub()
			s.crash("a")
			s.compare("a")
		})
	}
}
