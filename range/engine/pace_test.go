package engine

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
)

// The budget of two cores without idle ones.
const restShare, maxRest = 2, 20 * time.Millisecond

// slowPacer returns a pacer with a clock that goes on by a millisecond whenever it is
// looked at, and how long it has rested.
func slowPacer() (p *pacer, rested *atomic.Int64) {
	var clock atomic.Int64
	rested = new(atomic.Int64)
	p = newPacer(workbudget.New(func() time.Duration { return time.Duration(p.now().UnixNano()) }, new(monitor.Monitor), 2))
	p.now = func() time.Time { return time.Unix(0, clock.Add(int64(time.Millisecond))) }
	p.sleep = func(d time.Duration) { rested.Add(int64(d)); clock.Add(int64(d)) }
	return p, rested
}

func TestTablesAreWrittenWithRests(t *testing.T) {
	var flushes, merges bool
	behind := func() (bool, bool) { return flushes, merges }
	p, rested := slowPacer()
	fs := pacedFS{vfs.NewMem(), p}
	// rests writes a table and says whether that had a rest.
	rests := func(c vfs.DiskWriteCategory) bool {
		t.Helper()
		f, err := fs.Create("000001.sst", c)
		if err != nil {
			t.Fatal(err)
		}
		before := rested.Load()
		for range 200 { // longer than lookInterval
			if _, err := f.Write([]byte("block")); err != nil {
				t.Fatal(err)
			}
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		return rested.Load() > before
	}
	expect := func(when string, flush, merge bool) {
		t.Helper()
		if got := rests(flushCategory); got != flush {
			t.Errorf("%s: a flush rests: %t", when, got)
		}
		if got := rests(mergeCategory); got != merge {
			t.Errorf("%s: a merge rests: %t", when, got)
		}
	}
	expect("while the engine is opened", false, false)
	p.behind.Store(&behind)
	expect("when nothing is behind", true, true)
	if rests(vfs.WriteCategoryUnspecified) {
		t.Error("what is neither flush nor merge rests")
	}

	done, again := p.hurry(), p.hurry()
	expect("while two wait", false, false)
	done()
	expect("while one waits", false, false)
	again()
	expect("when nobody waits any more", true, true)

	short := true
	wanted := func() bool { return short }
	p.wanted.Store(&wanted)
	expect("while room is short", false, false)
	short = false
	expect("when there is room again", true, true)

	// The first rests may come before the next look.
	p.mu.looked = time.Time{}
	flushes = true
	expect("when flushes are behind", false, true)
	p.mu.looked = time.Time{}
	flushes, merges = false, true
	expect("when merges are behind", true, false)
}

func TestARestIsBounded(t *testing.T) {
	p, _ := slowPacer()
	behind := func() (bool, bool) { return false, false }
	p.behind.Store(&behind)
	clock := time.Unix(1, 0)
	var rests []time.Duration
	p.now = func() time.Time { return clock }
	p.sleep = func(d time.Duration) { rests = append(rests, d) }
	f, err := pacedFS{vfs.NewMem(), p}.Create("000001.sst", mergeCategory)
	if err != nil {
		t.Fatal(err)
	}
	for _, worked := range []time.Duration{paceWork / 2, paceWork / 2, time.Millisecond, time.Hour} {
		clock = clock.Add(worked)
		if _, err := f.Write(nil); err != nil {
			t.Fatal(err)
		}
	}
	want := []time.Duration{restShare * paceWork, restShare * time.Millisecond, maxRest}
	if len(rests) != len(want) || rests[0] != want[0] || rests[1] != want[1] || rests[2] != want[2] {
		t.Errorf("rests %v, want %v", rests, want)
	}
}

// Who waits for a defragmentation, or says so, does not wait for rests. What nobody waits for has
// them: so the names that Pebble has for its flushes and merges are as they were.
func TestNobodyWaitsForRests(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 1, 1 },
		Tune: func(o *pebble.Options) { o.DisableAutomaticCompactions = true }}))
	if err != nil {
		t.Fatal(err)
	}
	p, rested := slowPacer()
	e.pace.now, e.pace.sleep = p.now, p.sleep
	write := func() {
		t.Helper()
		b := e.DB.NewBatch()
		for i := range byte(100) {
			if err := b.Set([]byte{9, i}, []byte(strings.Repeat(string(rune('a'+i%20)), 5000)), nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	write()
	if err := e.Defragment(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := rested.Load(); got != 0 {
		t.Errorf("a defragmentation rests for %s", time.Duration(got))
	}

	write()
	if err := e.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	flushed := rested.Load()
	if flushed == 0 {
		t.Error("a flush does not rest")
	}
	write()
	done := e.Hurry()
	if err := e.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	done()
	if got := rested.Load(); got != flushed {
		t.Errorf("a flush for which somebody waits rests for %s", time.Duration(got-flushed))
	}
	if err := e.DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
		t.Fatal(err)
	}
	if rested.Load() == flushed {
		t.Error("a merge does not rest")
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}

// While merges rest, the first level does not grow without end: who reads looks into each table there.
func TestMergesDoNotRestWhenTablesPileUp(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 1, 1 },
		Tune: func(o *pebble.Options) { o.DisableAutomaticCompactions = true }}))
	if err != nil {
		t.Fatal(err)
	}
	behind := *e.pace.behind.Load()
	for i := range maxCalmSublevels + 1 {
		if _, merges := behind(); merges {
			t.Errorf("merges are behind with %d tables", i)
		}
		if err := e.DB.Set([]byte{9}, []byte{byte(i)}, pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		if err := e.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if flushes, merges := behind(); flushes || !merges {
		t.Errorf("with %d tables above each other: flushes are behind: %t, merges: %t", maxCalmSublevels+1, flushes, merges)
	}
	if err := e.DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
		t.Fatal(err)
	}
	if _, merges := behind(); merges {
		t.Error("merges are behind when all is merged")
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestBreaksFollowTheWork(t *testing.T) {
	p, _ := slowPacer()
	clock := time.Unix(1, 0)
	var rests []time.Duration
	p.now = func() time.Time { return clock }
	p.sleep = func(d time.Duration) { rests = append(rests, d); clock = clock.Add(d) }
	b := (&Engine{pace: p}).Breaks()
	work := func(d time.Duration) { clock = clock.Add(d); b.Rest() }
	work(paceWork / 2)
	if work(paceWork / 2); len(rests) != 1 || rests[0] != restShare*paceWork {
		t.Errorf("rests %v after %s of work", rests, paceWork)
	}
	clock = clock.Add(time.Hour) // waiting for others
	b.Begin()
	if work(0); len(rests) != 1 {
		t.Errorf("rests %v after a wait", rests)
	}
	if work(time.Hour); rests[len(rests)-1] != maxRest {
		t.Errorf("rests %v after an hour", rests)
	}
}

type idleCPU struct{}

func (idleCPU) IdleCores() float64 { return 8 }
func (idleCPU) CPUContended() bool { return false }

func TestScansRestOnlyWhileCPUIsShort(t *testing.T) {
	for _, spare := range []bool{false, true} {
		p, rested := slowPacer()
		if spare {
			p.budget = workbudget.New(func() time.Duration { return 0 }, idleCPU{}, 8)
		}
		(&Engine{pace: p}).Breaks().Rest()
		if got := rested.Load() > 0; got == spare {
			t.Errorf("with spare CPU %t, a scan rests: %t", spare, got)
		}
	}
}

// The first memtables are small, and Pebble flushes them together.
func TestTheFirstFlushIsNotBehind(t *testing.T) {
	const memTableBytes = 64 << 20
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), MemTableSize: memTableBytes})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for db.Metrics().MemTable.Count <= maxCalmMemTables {
		if err := db.Set([]byte("key"), make([]byte, 64<<10), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	p, _ := slowPacer()
	if p.opened(db, memTableBytes); !p.mayRest(flushCategory) {
		t.Error("a flush may not rest")
	}
}
