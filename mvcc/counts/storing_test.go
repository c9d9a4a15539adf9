package counts

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
)

// stored is an index on an engine, beside its keys.
type stored struct {
	*testing.T
	x    *Index
	e    *engine
	keys *model
}

const storedRunKeys = 4

func newStored(t *testing.T) *stored {
	s := &stored{T: t, e: openEngine(t, vfs.NewMem()), keys: newModel()}
	t.Cleanup(func() { _ = s.e.db.Close() })
	s.x, _ = s.e.load(t, 0, Options{RunKeys: storedRunKeys}, s.keys)
	return s
}

func (s *stored) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *stored) change(rev int64, key string, delta int) {
	s.e.commit(s, func(b *pebble.Batch) error { return s.x.Apply(b, rev, []Change{{Key: []byte(key), Delta: delta}}) })
	s.keys.add(key, rev, int64(delta))
}

// create creates keys at consecutive revisions.
func (s *stored) create(rev int64, keys ...string) {
	for i, key := range keys {
		s.change(rev+int64(i), key, +1)
	}
}

func (s *stored) split(key string) { s.must(s.x.EnsureBoundary([]byte(key), s.keys)) }

// restart loads the index without its history, as after a crash and an upgrade, compares it with the keys, and returns how often the start read them.
func (s *stored) restart() (scans int) {
	s.Helper()
	s.e.dropHistory(s)
	s.x, scans = s.e.load(s, s.x.Forgotten(), Options{RunKeys: storedRunKeys}, s.keys)
	if got, want := mustCount(s, s.x, nil, nil, newest, s.keys), s.keys.count(nil, nil, newest); got != want {
		s.Errorf("%d keys are counted, want %d", got, want)
	}
	return scans
}

func TestRangesOutOfStepSurviveACrash(t *testing.T) {
	for name, before := range map[string]func(*stored){
		"the left half writes before the boundary is made": func(s *stored) {
			s.create(5, "a")
			s.split("m")
			s.create(4, "x")
		},
		"the boundary cuts the keys of a run": func(s *stored) {
			s.create(2, "b", "y")
			s.create(5, "a")
			s.split("m")
			s.create(4, "x")
		},
		"a crash comes between that write and the boundary": func(s *stored) {
			s.create(2, "y")
			s.create(5, "a")
			s.restart()
			s.split("m")
			s.create(4, "x")
		},
		"the halves merge again": func(s *stored) {
			s.create(5, "a")
			s.split("m")
			s.create(4, "x")
			s.x.ReleaseBoundary([]byte("m"))
		},
		"the other half wrote before an earlier crash": func(s *stored) {
			s.split("m")
			s.create(9, "x")
			s.restart()
			s.create(6, "a")
		},
		"keys descend": func(s *stored) { s.create(2, "x", "w", "v", "u", "t", "s") },
		"runs are merged": func(s *stored) {
			s.create(2, "a")
			s.split("m")
			s.x.ReleaseBoundary([]byte("m"))
			s.x.Forget(2)
			s.create(10, "x")
		},
		"a run is split while its batch is not committed": func(s *stored) {
			s.create(2, "a", "z", "c", "x", "e")
			s.e.commit(s, func(b *pebble.Batch) error {
				return errors.Join(s.x.Apply(b, 7, []Change{{Key: []byte("m"), Delta: 1}}), s.x.Maintain(s.keys, 1))
			})
			if s.keys.add("m", 7, 1); s.x.Runs() < 3 {
				s.Fatalf("%d runs", s.x.Runs())
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStored(t)
			before(s)
			if scans := s.restart() + s.restart(); scans > 0 {
				t.Errorf("the starts read keys %d times", scans)
			}
		})
	}
}

// A snapshot may fail between Invalidate and the commit of its batch. The replica then goes on with its log.
func TestChangesOfASpanThatStayedInvalidSurviveACrash(t *testing.T) {
	s := newStored(t)
	s.create(2, "a")
	s.must(s.x.Invalidate(new(pebble.Batch), nil, nil))
	s.create(3, "b")
	s.restart()
}

func TestARepairSurvivesACrash(t *testing.T) {
	s := newStored(t)
	s.create(2, "a", "b")
	s.x.DamageForTesting([]byte("a"), 0)
	s.create(4, "c")
	s.x.OnMismatch(quietHost.OnMismatch)
	if _, differed, err := s.x.Verify([]byte("a"), 4, s.keys); !differed || err != nil {
		t.Fatalf("the damage is found: %t, %v", differed, err)
	}
	if first, second := s.restart(), s.restart(); first != 1 || second != 0 {
		t.Errorf("the starts read keys %d and %d times, want 1 and 0", first, second)
	}
}

func TestHistoryIsReadOnceAfterAStart(t *testing.T) {
	const n = 100
	s := newStored(t)
	for i := range n {
		s.create(int64(2+i), string(key(i)))
	}
	s.restart()
	scan := &tallyScanner{Scanner: s.keys}
	if got := mustCount(t, s.x, nil, nil, n+1, scan); got != n || scan.calls > 0 {
		t.Errorf("at the newest revision: %d keys, from %d reads", got, scan.calls)
	}
	for rev := range int64(n) {
		if got := mustCount(t, s.x, nil, nil, rev+1, scan); got != rev {
			t.Errorf("%d keys at revision %d", got, rev+1)
		}
	}
	if scan.calls != s.x.Runs() {
		t.Errorf("%d runs were read %d times", s.x.Runs(), scan.calls)
	}
}

// Long keys and a long history must not make other puts dearer.
func TestACreationWritesOneSmallRow(t *testing.T) {
	s := newStored(t)
	s.x, _ = s.e.load(t, 0, Options{}, s.keys)
	long := strings.Repeat("k", 1<<16)
	s.split(long)
	for i := range 500 {
		s.create(int64(2+i), long+string(key(i)))
	}
	b := s.e.db.NewBatch()
	defer b.Close()
	empty := b.Len()
	apply(t, s.x, b, 1000, Change{Key: []byte("x"), Delta: 1}, Change{Key: []byte("y"), Delta: 1})
	if b.Count() != 1 || b.Len()-empty > 32 {
		t.Errorf("%d rows of %d bytes", b.Count(), b.Len()-empty)
	}
	changes := []Change{{Key: []byte("x"), Delta: 1}}
	rev := int64(1000)
	if allocs := testing.AllocsPerRun(200, func() {
		rev, changes[0].Delta = rev+1, -changes[0].Delta
		_ = s.x.Apply(b, rev, changes)
	}); allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}

// One tenant creates and deletes keys beside one whose threshold stays at 0, even within one run.
func TestHistoryFollowsTheThresholdOfItsOwnKeys(t *testing.T) {
	const runKeys = 64
	for _, names := range []int{1, 10, 1 << 30} {
		x, m := New(Options{RunKeys: runKeys}), newModel()
		m.thresholds = []threshold{{}, {start: "/"}, {start: "0"}}
		change := func(rev int64, key []byte, delta int) {
			apply(t, x, nil, rev, Change{Key: key, Delta: delta})
			m.add(string(key), rev, int64(delta))
		}
		change(1, []byte("!"), +1)
		change(2, []byte("z"), +1)
		rng := rand.New(rand.NewPCG(1, 1))
		for rev := int64(3); rev < 4000; rev += 2 {
			k := key(rng.IntN(names))
			change(rev, k, +1)
			change(rev+1, k, -1)
			if err := x.Maintain(m, 1); err != nil {
				t.Fatal(err)
			}
			if rev%50 == 1 {
				m.thresholds[1].rev = rev
				x.ForgetSpan([]byte("/"), []byte("0"), m.lowest)
			}
		}
		if s := x.Stats(); s.HistoryBytes > 16*runKeys || s.Runs > 8 {
			t.Errorf("%d names: %+v", names, s)
		}
		if n := mustCount(t, x, []byte("0"), nil, 1, m) + mustCount(t, x, nil, []byte("/"), 1, m); n != 1 {
			t.Errorf("%d names: the neighbours had %d keys at revision 1", names, n)
		}
	}
}

func TestARunKeepsTheHistoryOfItsSlowestKeys(t *testing.T) {
	s := newStored(t)
	s.create(2, "a", "b", "c")
	s.keys.thresholds = []threshold{{}, {start: "m", rev: 4}}
	s.x.ForgetSpan([]byte("m"), nil, s.keys.lowest)
	if n := mustCount(t, s.x, nil, []byte("m"), 3, s.keys); n != 2 {
		t.Errorf("%d keys at revision 3, want 2", n)
	}
}

// An earlier release has created a key, and has left a row of its own. Its real rows are in tests/e2e/upgrade.
func TestDiscardHasAllKeysCountedOnce(t *testing.T) {
	s := newStored(t)
	s.create(2, "a", "b", "c", "d", "e")
	s.keys.add("f", 9, 1)
	s.must(s.e.db.Set(durable.MVCCMeta(checkpointPrefix+"floor"), []byte("\x01\x0a"), nil))
	s.must(Discard(s.e.db))
	if first, second := s.restart(), s.restart(); first != 1 || second != 0 {
		t.Errorf("the starts read keys %d and %d times, want 1 and 0", first, second)
	}
	if left, err := hasRows(s.e.db, checkpointPrefix); left || err != nil {
		t.Errorf("the earlier release's rows are left: %t, %v", left, err)
	}
}

// corrupt is a Scanner that meets corruption.
type corrupt struct{ failing }

func (corrupt) History(_, _ []byte, _ int64, _ func([]byte, int64, int) error) error {
	return pebble.ErrCorruption
}

func TestCorruptVersionsDoNotRefuseAStart(t *testing.T) {
	e := openEngine(t, vfs.NewMem())
	defer e.db.Close()
	if x, _ := e.load(t, 0, Options{}, corrupt{}); len(x.Distrusted()) != 1 {
		t.Errorf("distrusted: %v", x.Distrusted())
	}
}

// A new index stores itself by Checkpoint, over whatever was there.
func TestCheckpointStoresANewIndex(t *testing.T) {
	s := newStored(t)
	s.create(2, "a", "b", "c", "d", "e", "f")
	s.x, s.keys = New(Options{}), newModel()
	s.create(2, "x")
	s.e.checkpoint(t, s.x)
	if scans := s.restart(); scans > 0 {
		t.Errorf("the start read keys %d times", scans)
	}
}

// FuzzLoad adds a row. Load accepts it or reports corruption, and the index is usable either way.
func FuzzLoad(f *testing.F) {
	f.Add([]byte("s"), []byte{rowFormat, 0, 1})
	f.Add([]byte("s"), []byte{rowFormat + 1, 0, 1})
	f.Add([]byte("sm"), []byte{rowFormat, 1, 1})
	f.Add([]byte("sm"), []byte{rowFormat, 1, 9})
	f.Add([]byte("c\x09"), []byte{rowFormat, 1, 1, 1})
	f.Add([]byte("c\x01"), []byte{rowFormat, 9, 1, 1, 0, 4, 0, 2, 8})
	f.Add([]byte("c\x01"), []byte{rowFormat, 9, 1, 1, 0, 4, 0, 99})
	f.Add([]byte("i\x05ab"), invalidRow)
	f.Add([]byte("i\x01z\x01a"), invalidRow)
	f.Fuzz(func(t *testing.T, key, row []byte) {
		s := newStored(t)
		s.must(s.e.db.Set(append(durable.MVCCMeta(rowsPrefix), key...), row, nil))
		x, err := Load(s.e.db, 0, quietHost, Options{})
		if !errors.Is(err, ErrCorrupt) {
			s.must(err)
		}
		s.must(x.Recover(s.keys))
		s.e.load(t, 0, Options{}, s.keys)
	})
}
