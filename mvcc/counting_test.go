package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

func TestHistoryOfKeysFollowsCreationsAndDeletions(t *testing.T) {
	for seed := range uint64(5) {
		h := newCompactionTest(t, seed)
		for range 400 {
			h.write()
		}
		for _, after := range []int64{0, 1, 50, 200, h.rev - 1, h.rev} {
			type change struct {
				rev   int64
				delta int
			}
			got := map[string][]change{}
			var order []string
			err := h.s.counts.keys().History([]byte("k05"), []byte("k30"), after, func(key []byte, rev int64, delta int) error {
				if got[string(key)] == nil {
					order = append(order, string(key))
				}
				got[string(key)] = append(got[string(key)], change{rev, delta})
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			if !slices.IsSorted(order) {
				t.Fatalf("keys in the order %q", order)
			}
			for key, list := range h.versions {
				if key < "k05" || key >= "k30" {
					continue
				}
				var want []change
				if at(list, after) != nil {
					want = append(want, change{after, +1})
				}
				live := false
				for _, v := range list {
					if was := live; was != (v.kv != nil) {
						live = !was
						if v.rev > after {
							want = append(want, change{v.rev, map[bool]int{true: +1, false: -1}[live]})
						}
					}
				}
				slices.Reverse(want)
				if !slices.Equal(got[key], want) {
					t.Fatalf("history of %q after %d: %v, want %v", key, after, got[key], want)
				}
			}
		}
	}
}

// applied applies effects as one revision and commits.
func applied(t testing.TB, s *Store, rev int64, effs ...Effect) {
	t.Helper()
	b := s.db.NewBatch()
	if err := s.Apply(b, rev, effs); err != nil {
		t.Fatal(err)
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		t.Fatal(err)
	}
}

func liveKeys(t testing.TB, s *Store, start, end []byte) int64 {
	t.Helper()
	n, err := s.Latest().Count(start, end)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestRunsAreSplitAsKeysCome(t *testing.T) {
	s := newStore(t)
	rng := rand.New(rand.NewPCG(1, 1))
	const n = 20_000
	for i, k := range rng.Perm(n) {
		applied(t, s, int64(i+2), Effect{Key: benchKey(k), Version: 1})
	}
	runs, pendingSplits := s.counts.index.Size()
	if live, err := s.Latest().Count(nil, nil); live != n || pendingSplits > 2 || runs < n/counts.DefaultRunKeys {
		t.Errorf("%d keys (%v) in %d runs, of which %d wait for a split", live, err, runs, pendingSplits)
	}
	for range 20 {
		start, end := benchKey(rng.IntN(n)), benchKey(rng.IntN(n))
		want := int64(0)
		for i := range n {
			if k := string(benchKey(i)); k >= string(start) && k < string(end) {
				want++
			}
		}
		if got := liveKeys(t, s, start, end); got != want {
			t.Fatalf("[%s, %s): %d, want %d", start, end, got, want)
		}
	}
}

func TestReplacedSpanIsCountedAnew(t *testing.T) {
	for _, crash := range []bool{false, true} {
		t.Run(fmt.Sprintf("crash=%t", crash), func(t *testing.T) {
			fs := vfs.NewCrashableMem()
			db, s := openStore(t, fs, NoHost, Options{})
			boundary := []byte("m")
			if err := s.EnsureBoundary(boundary); err != nil {
				t.Fatal(err)
			}
			for i := range 10 {
				applied(t, s, int64(i+2), Effect{Key: fmt.Append(nil, "a", i), Version: 1}, Effect{Key: fmt.Append(nil, "z", i), Sub: 1, Version: 1})
			}

			b := db.NewBatch()
			if err := s.Replace(boundary, nil, 0).Begin(b); err != nil {
				t.Fatal(err)
			}
			if err := b.Commit(pebble.Sync); err != nil {
				t.Fatal(err)
			}
			// The new data: one key.
			b = db.NewBatch()
			lower, upper := VersionSpan(boundary, nil)
			if err := b.DeleteRange(lower, upper, nil); err != nil {
				t.Fatal(err)
			}
			if _, err := stageVersion(b, 12, &Effect{Key: []byte("y"), Version: 1}); err != nil {
				t.Fatal(err)
			}
			if err := b.Commit(pebble.Sync); err != nil {
				t.Fatal(err)
			}
			if got := liveKeys(t, s, nil, nil); got != 11 {
				t.Errorf("%d keys while the span is replaced", got)
			}
			if crash {
				fs = fs.CrashClone(vfs.CrashCloneCfg{})
				if err := db.Close(); err != nil {
					t.Fatal(err)
				}
				db, s = openStore(t, fs, NoHost, Options{})
			} else if err := s.Replace(boundary, nil, 0).Finish(); err != nil {
				t.Fatal(err)
			}
			if a, z := liveKeys(t, s, nil, boundary), liveKeys(t, s, boundary, nil); a != 10 || z != 1 {
				t.Errorf("%d and %d keys", a, z)
			}
			applied(t, s, 13, Effect{Key: []byte("y"), Tombstone: true})
			if got := liveKeys(t, s, nil, nil); got != 10 {
				t.Errorf("%d keys", got)
			}
			if err := db.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// fullSizeStore is a store on an engine as a node has it, in memory.
func fullSizeStore(b *testing.B) *Store {
	opts := EngineOptions(vfs.NewMem())
	opts.Logger = quietLogger{b}
	db, err := pebble.Open("db", opts)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = db.Close() })
	s, err := Open(db, NoHost, Options{})
	if err != nil {
		b.Fatal(err)
	}
	return s
}

// BenchmarkHistoryOfHotKeys looks at a run whose keys have very many versions.
func BenchmarkHistoryOfHotKeys(b *testing.B) {
	s := fullSizeStore(b)
	const n, versions = 100, 1000
	for v := range int64(versions) {
		batch := s.db.NewBatch()
		for i := range n {
			e := Effect{Key: benchKey(i), Version: v + 1, CreateRevision: int64(2 + i)}
			if err := s.Apply(batch, 2+v*n+int64(i), []Effect{e}); err != nil {
				b.Fatal(err)
			}
		}
		if err := batch.Commit(pebble.NoSync); err != nil {
			b.Fatal(err)
		}
	}
	if err := s.db.Flush(); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if err := (s.counts.keys()).History(nil, nil, 1, func([]byte, int64, int) error { return nil }); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/key")
}
