package counts

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
)

// reopen loads an index with its history, as after a crash. It returns how many creations and
// deletions the start has read from the keys, and the corruption that it met.
func (s *stored) reopen(opts Options) (read int, corruption error) {
	s.Helper()
	s.x, corruption = Load(s.e.db, s.x.Forgotten(), quietHost, opts)
	if !pebble.IsCorruptionError(corruption) {
		s.must(corruption)
	}
	scan := &changeTally{Scanner: s.keys}
	s.must(s.x.Recover(scan))
	s.x.check(s)
	return scan.changes, corruption
}

func (s *stored) mustReopen(opts Options) {
	s.Helper()
	if read, err := s.reopen(opts); read > 0 || err != nil {
		s.Fatalf("the start read %d changes: %v", read, err)
	}
}

type changeTally struct {
	Scanner
	changes int
}

func (s *changeTally) History(start, end []byte, after int64, fn func([]byte, int64, int) error) error {
	return s.Scanner.History(start, end, after, func(key []byte, rev int64, delta int) error {
		s.changes++
		return fn(key, rev, delta)
	})
}

// newAscending returns an index with history, in which key(i) is created at revision i+2.
func newAscending(t *testing.T, n int, opts Options) *stored {
	s := newStored(t)
	s.mustReopen(opts)
	for i := range n {
		s.create(int64(i+2), string(key(i)))
	}
	return s
}

// strayChunks returns how many chunks the engine has beyond those of the runs.
func (s *stored) strayChunks() (n int64) {
	s.must(VisitRows(s.e.db, durable.MVCCMeta(chunkPrefix), func(_, _ []byte) error { n++; return nil }))
	s.x.mu.dir.each(span{}, func(_ *page, r *run, _ []byte) { n -= r.chunks.next - r.chunks.first })
	return n
}

// Through splits, merges, compactions, scrubs and crashes, a count of all keys never reads one.
func TestOldCountsComeFromStoredHistory(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 84))
			opts := Options{RunKeys: 16 << (seed % 3), PageRuns: 4, StepKeys: 1 + int(seed%5), HistoryBytes: []int64{0, 1, 500, 2000}[seed%4]}
			s := newAscending(t, 0, opts)
			for rev := int64(2); rev < 1200; rev++ {
				k := string(key(rng.IntN(150)))
				if s.keys.live(k) {
					s.change(rev, k, -1)
				} else {
					s.change(rev, k, +1)
				}
				s.must(s.x.Maintain(s.keys, 1))
				oldest := max(s.x.Forgotten(), 1)
				old := oldest + rng.Int64N(rev-oldest+1)
				switch dice := rng.IntN(200); {
				case dice == 0:
					s.x.Forget(old)
				case dice < 4:
					s.mustReopen(opts)
				case dice < 12:
					if _, differed, err := s.x.Verify([]byte(k), rev, s.keys); differed || err != nil {
						t.Fatalf("the scrub finds a difference: %t, %v", differed, err)
					}
				case dice < 40:
					if got, want := mustCount(t, s.x, nil, nil, old, failing{}), s.keys.count(nil, nil, old); got != want {
						t.Fatalf("%d keys at revision %d, want %d", got, old, want)
					}
				}
			}
			s.mustReopen(opts)
			if n := s.strayChunks(); n != 0 {
				t.Errorf("%d chunks belong to no run", n)
			}
		})
	}
}

func TestScansSkipLaterRunsAfterAStart(t *testing.T) {
	opts := Options{RunKeys: 64}
	s := newAscending(t, 1000, opts)
	s.mustReopen(opts)
	if part, ok := s.x.NextPart(key(64), nil, Reading{Thresholds: noThresholds{}, Revision: 10}); ok {
		t.Errorf("an ascending scan reads from %q", part.Start)
	}
	s.mustReopen(opts)
	if start := s.x.LastRunStart(nil, nil, 10); len(start) != 0 {
		t.Errorf("a descending scan reads from %q", start)
	}
}

func TestHistoryStaysWithinItsMemory(t *testing.T) {
	const changes = 20_000
	opts := Options{PageRuns: 2, HistoryBytes: 2 << 10}
	s := newAscending(t, 0, opts)
	for i := range changes {
		s.change(int64(i+2), "a", 1-i%2*2)
	}
	for _, rev := range []int64{1, 2, 1001, changes} {
		if got := mustCount(t, s.x, nil, nil, rev, failing{}); got != 1-rev%2 {
			t.Errorf("%d keys at revision %d", got, rev)
		}
	}
	if got := s.x.Stats().HistoryBytes; got > opts.HistoryBytes {
		t.Errorf("the history takes %d bytes", got)
	}
}

func TestEvictedHistoryOfAnUncommittedBatchIsCountedFromTheKeys(t *testing.T) {
	s := newAscending(t, 3, Options{HistoryBytes: 1})
	s.x.OnMismatch(func(_, _ []byte, detail string) { t.Error(detail) })
	b := s.e.db.NewBatch()
	defer b.Close()
	for i := 3; i < 3*tailEntries; i++ {
		apply(t, s.x, b, int64(i+2), Change{Key: key(i), Delta: 1})
	}
	if got := mustCount(t, s.x, nil, nil, 3, s.keys); got != 2 {
		t.Errorf("%d keys, want 2", got)
	}
}

func TestBadChunksAreReplaced(t *testing.T) {
	for name, damage := range map[string]func(row []byte) []byte{
		"unreadable": func([]byte) []byte { return nil },
		"wrong":      func(row []byte) []byte { row[len(row)-1] |= 1; return row },
	} {
		t.Run(name, func(t *testing.T) {
			s := newAscending(t, 100, Options{})
			_, r := s.x.mu.dir.run(nil)
			row, closer, err := s.e.db.Get(chunkKey(r.id, 1))
			s.must(err)
			s.must(errors.Join(s.e.db.Set(chunkKey(r.id, 1), damage(bytes.Clone(row)), nil), closer.Close()))
			s.mustReopen(Options{})
			_, _, err = s.x.Verify(nil, 101, s.keys)
			s.must(err)
			s.create(102, "z")
			_, err = s.reopen(Options{})
			s.must(err)
			if got := mustCount(t, s.x, nil, nil, 5, failing{}); got != 4 {
				t.Errorf("%d keys, want 4", got)
			}
		})
	}
}

// corruptBlock replaces the rows of a prefix by one SSTable with tiny blocks, and corrupts one of them.
func (s *stored) corruptBlock(name string) {
	prefix := durable.MVCCMeta(name)
	opts := &pebble.Options{FS: vfs.NewMem(), Logger: quiet{}, DisableAutomaticCompactions: true, DisableTableStats: true}
	opts.EventListener = &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}
	opts.Levels[0].BlockSize = 64
	opts.Levels[0].Compression = func() *sstable.CompressionProfile { return sstable.NoCompression }
	db, err := pebble.Open("db", opts)
	s.must(err)
	s.must(VisitRows(s.e.db, prefix, func(rest, row []byte) error { return db.Set(append(durable.MVCCMeta(name), rest...), row, nil) }))
	s.must(db.Flush())
	s.must(VisitRows(s.e.db, durable.MVCCMeta(""), func(rest, row []byte) error {
		if bytes.HasPrefix(rest, []byte(name)) {
			return nil
		}
		return db.Set(durable.MVCCMeta(string(rest)), row, nil)
	}))
	levels, err := db.SSTables(pebble.WithProperties())
	s.must(err)
	table := levels[0][0]
	f, err := opts.FS.OpenReadWrite(fmt.Sprintf("db/%s.sst", table.BackingSSTNum), vfs.WriteCategoryUnspecified)
	s.must(err)
	_, err = f.WriteAt([]byte("XX"), int64(table.Properties.DataSize/2))
	s.must(errors.Join(err, f.Close(), s.e.db.Close()))
	s.e.db = db
}

func TestCorruptRowsHaveOnlyTheirKeysCounted(t *testing.T) {
	const n, runKeys = 1600, 8
	opts := Options{RunKeys: runKeys}
	for name, damage := range map[string]func(s *stored, r *run){
		"count":           func(s *stored, r *run) { s.must(s.e.db.Set(appendCountKey(nil, r.id), []byte{9}, nil)) },
		"start":           func(s *stored, r *run) { s.must(s.e.db.Set(startKey(r.start), []byte{9}, nil)) },
		"first start":     func(s *stored, _ *run) { s.must(s.e.db.Set(startKey(nil), []byte{9}, nil)) },
		"block of counts": func(s *stored, _ *run) { s.corruptBlock(countPrefix) },
		"block of starts": func(s *stored, _ *run) { s.corruptBlock(startPrefix) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newAscending(t, n, opts)
			_, r := s.x.mu.dir.run(key(n / 2))
			damage(s, r)
			if read, err := s.reopen(opts); err == nil || read == 0 || read > 10*runKeys {
				t.Errorf("the start read %d of %d keys: %v", read, n, err)
			}
			s.mustReopen(opts)
			for rev := int64(1); rev <= n+1; rev += 100 {
				if got := mustCount(t, s.x, nil, nil, rev, failing{}); got != rev-1 {
					t.Errorf("%d keys at revision %d", got, rev)
				}
			}
			if stray := s.strayChunks(); stray != 0 {
				t.Errorf("%d chunks belong to no run", stray)
			}
		})
	}
}

// The exclusive lock would wait for the test's shared one forever.
func TestCompactionWithoutMergesTakesNoExclusiveLock(t *testing.T) {
	s := newAscending(t, 400, Options{RunKeys: 8, PageRuns: 4})
	s.x.mu.RLock()
	s.x.ForgetSpan(nil, nil, func(_, _ []byte) int64 { return 500 })
	s.x.mu.RUnlock()
	if got := s.x.Stats().HistoryBytes; got != 0 {
		t.Errorf("%d bytes of history are left", got)
	}
}
