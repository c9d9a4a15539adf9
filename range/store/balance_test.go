package store

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// loadedStore is a store whose ranges get a fixed number of items in each tick.
type loadedStore struct {
	*Store
	t *testing.T
	// items is indexed by range id.
	items []int
}

func newLoadedStore(t *testing.T, shards int, items []int) loadedStore {
	r := newRig(t, openDB(t, vfs.NewMem()), func(c *Config) {
		c.Shards = shards
		c.BusyBytes = 100 * itemBytes
		c.Loader = func(uint64) (Member, error) { return flushOnly(func() {}), nil }
	})
	t.Cleanup(func() {
		r.store.Stop()
		must(t, r.db.Close())
	})
	return loadedStore{r.store, t, items}
}

// run passes so many periods, in which only the first workers run, and returns each worker's items per tick.
func (s loadedStore) run(periods, workers int) []int {
	for range periods * 2 * phaseTicks {
		s.Tick()
		for id, n := range s.items {
			for range n {
				s.Post(uint64(id), struct{}{})
			}
		}
		for worker := range workers {
			_, err := s.RunRound(worker)
			must(s.t, err)
		}
	}
	sums := make([]int, s.Workers())
	for id, n := range s.items {
		sums[s.WorkerOf(uint64(id))] += n
	}
	return sums
}

func TestRangesMoveByLoad(t *testing.T) {
	for _, c := range []struct {
		name        string
		running     int
		items, want []int
	}{
		{"hot ranges part", 3, []int{3: 50, 6: 50, 9: 50}, []int{50, 50, 50}},
		{"a hot range loses its neighbour", 3, []int{3: 100, 6: 10}, []int{100, 10, 0}},
		{"they part beside a hotter one", 3, []int{3: 200, 1: 50, 4: 50}, []int{200, 50, 50}},
		{"a light load stays", 3, []int{3: 4, 6: 4}, []int{8, 0, 0}},
		{"a stalled worker gets nothing", 1, []int{3: 50, 6: 50}, []int{100, 0, 0}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := newLoadedStore(t, 3, c.items).run(5, c.running); !slices.Equal(got[:3], c.want) {
				t.Errorf("the workers have %v, want %v", got, c.want)
			}
		})
	}
}

func TestMetaGroupKeepsItsWorkerToItself(t *testing.T) {
	got := newLoadedStore(t, 2, []int{metaGroup: 200, 1: 50, 2: 50, 4: 50}).run(5, 3)
	if got[2] != 200 {
		t.Errorf("the workers have %v", got)
	}
}

func TestMovesEndUnderSteadyLoad(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		items := make([]int, 16)
		for range 8 {
			items[1+rng.IntN(15)] = 1 << rng.IntN(7)
		}
		workers := 2 + rng.IntN(4)
		s := newLoadedStore(t, workers, items)
		before, after := s.run(0, workers), s.run(15, workers)
		settled := s.moved.Load()
		s.run(15, workers)
		if s.moved.Load() != settled || slices.Max(after) > slices.Max(before) {
			t.Errorf("seed %d: the workers had %v, then %v, and now %v", seed, before, after, s.run(0, workers))
		}
	}
}

// moveWithSyncInFlight returns a rig whose range 2 has gone to worker 1, with a put that waits for a sync of worker 0.
func moveWithSyncInFlight(t *testing.T, fs vfs.FS) (*rig, *put) {
	db := openDB(t, fs)
	begin(t, db, 2)
	r := newRig(t, db, func(c *Config) { c.Shards = 2 })
	r.store.Load(2)
	r.run()
	p := r.put(2, "a")
	_, err := r.store.RunRound(0)
	must(t, err)
	from := r.store.shards[0]
	if len(from.syncing) == 0 || !from.handOver(from.loaded[0], r.store.shards[1]) {
		t.Fatal("the range did not move with a sync in flight")
	}
	return r, p
}

func TestMovedWriteIsAnsweredOnlyWhenDurable(t *testing.T) {
	fs := vfs.NewCrashableMem()
	r, p := moveWithSyncInFlight(t, fs)
	rounds := func() {
		for range 5 {
			_, err := r.store.RunRound(1)
			must(t, err)
		}
	}
	rounds()
	if p.calls != 0 {
		t.Fatal("the put was answered before a sync")
	}
	_, err := r.store.SyncNext(1)
	must(t, err)
	rounds()
	crashed := newRig(t, openDB(t, fs.CrashClone(vfs.CrashCloneCfg{})), nil)
	r.run() // The old worker's sync ends too.
	if p.calls != 1 || p.err != nil || len(r.visits) != 1 {
		t.Fatalf("%d answers (%v), %d loads", p.calls, p.err, len(r.visits))
	}
	crashed.store.Load(2)
	crashed.run()
	if got := readLedger(t, crashed.db, 2); !slices.Equal(got, []string{"a"}) {
		t.Errorf("after a crash the range has %q", got)
	}
}

func TestFaultClosesAMemberBetweenWorkers(t *testing.T) {
	r, proposed := moveWithSyncInFlight(t, vfs.NewMem())
	queued := r.put(2, "b")
	r.store.fail(errors.New("disk failure"))
	r.store.Stop()
	if proposed.calls != 1 || queued.calls != 1 || r.store.Stats().Loaded != 0 {
		t.Errorf("%d and %d answers, %+v", proposed.calls, queued.calls, r.store.Stats())
	}
}

// Two ranges of one worker are hot until they part, again and again, on real goroutines.
func TestMovesKeepTheOrderOfItems(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	begin(t, db, 1, 2, 3)
	s, err := open(Config{DB: db, Shards: 2, BusyBytes: 1, TickInterval: time.Millisecond,
		Loader: func(id uint64) (Member, error) { return newLedger(db, id, 1) }})
	must(t, err)
	s.Start(context.Background())
	defer s.Stop()
	sent, inFlight := map[uint64][]string{}, make(chan struct{}, 16)
	deadline := time.Now().Add(time.Minute)
	for i := range uint64(30) {
		hot := []uint64{1 + i%3, 1 + (i+1)%3}
		for s.WorkerOf(hot[0]) == s.WorkerOf(hot[1]) {
			if time.Now().After(deadline) {
				t.Fatalf("ranges %v still share a worker", hot)
			}
			for _, id := range hot {
				text := strconv.Itoa(len(sent[id]))
				sent[id] = append(sent[id], text)
				inFlight <- struct{}{}
				s.Post(id, &put{text: text, done: func(*put) { <-inFlight }})
			}
		}
	}
	s.Stop()
	for id, want := range sent {
		if got := readLedger(t, db, id); !slices.Equal(got, want) {
			t.Errorf("range %d has %d of %d puts, or another order", id, len(got), len(want))
		}
	}
}
