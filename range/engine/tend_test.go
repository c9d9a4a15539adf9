package engine

import (
	"math"
	"testing"
	"testing/fstest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity"
)

const mib = 1 << 20

func TestMemoryLimitFollowsCgroups(t *testing.T) {
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"nothing known": {nil, math.MaxInt64},
		"machine":       {map[string]string{"proc/meminfo": "MemTotal: 2048 kB\nMemFree: 1 kB\n", "proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "max\n"}, 2 * mib},
		"v2 ancestor": {map[string]string{
			"proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/b/memory.max": "900\n", "sys/fs/cgroup/a/memory.high": "700\n", "sys/fs/cgroup/c/memory.max": "5\n",
		}, 700},
		"v1 container": {map[string]string{
			"proc/self/cgroup": "3:cpu:/x\n2:memory:/docker/1\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "800\n",
		}, 800},
	} {
		root := fstest.MapFS{}
		for path, content := range c.files {
			root[path] = &fstest.MapFile{Data: []byte(content)}
		}
		if got := MemoryLimit(root); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}

func TestMemoryFollowsTheLimitAndTheStore(t *testing.T) {
	for _, limit := range []int64{64 * mib, 512 * mib, 2048 * mib, math.MaxInt64} {
		m := memoryFor(Config{MemoryLimit: limit})
		if worst := max(m.cache, maxMemTables*m.memTable) * heapCost; worst > max(min(limit/2, 512*mib), 96*mib) || m.cache < 2*m.memTable {
			t.Errorf("limit %d: %+v", limit, m)
		}
	}
	m := memory{cache: capacity.SmallCacheBytes, memTable: capacity.SmallCacheBytes / cachePerMemTableByte, autoCache: true, autoMemTable: true}
	if at := m.flushAt(10*mib, false); at == 0 || at > DefaultMemTableBytes {
		t.Errorf("a small store is flushed at %d", at)
	}
	if at := m.flushAt(2048*mib, false); at != 0 {
		t.Errorf("a large store is flushed at %d", at)
	}
	if tiny := memoryFor(Config{MemoryLimit: math.MaxInt64, CacheBytes: 1}); tiny.memTable != DefaultMemTableBytes {
		t.Errorf("without a cache: %+v", tiny)
	}
	given := memoryFor(Config{MemoryLimit: math.MaxInt64, CacheBytes: 1024 * mib, MemTableBytes: 200 * mib})
	if given != (memory{cache: 1024 * mib, memTable: 200 * mib}) || given.flushAt(0, false) != 0 {
		t.Errorf("given sizes became %+v", given)
	}
}

func TestTheFloorOfTheCacheHoldsFiltersAndIndexes(t *testing.T) {
	floor := func(limit, store, filters int64, cores int) int64 {
		m := memoryFor(Config{MemoryLimit: limit * mib, Cores: cores})
		m.shardBytes = shardBytes(m.cache, cores)
		return m.blockFloor(store*mib, filters*mib, false) / mib
	}
	for _, store := range []int64{0, 10, 100, 300} {
		if small, large := floor(1024, store, 0, 2), floor(256<<10, store, 0, 2); small != large || large > 20 {
			t.Errorf("a store of %d MiB caches %d MiB with little memory, and %d with much", store, small, large)
		}
	}
	if got := floor(24<<10, 8000, 120, 2); got < 2*120+8000/storePerIndexByte || got > 300 {
		t.Errorf("a store with 120 MiB of filters caches %d MiB", got)
	}
	if got := floor(256<<10, 100, 0, 64); got < 256 {
		t.Errorf("256 shards have %d MiB", got)
	}
}

func TestAGivenCacheIsNotWithheld(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, MemoryLimit: math.MaxInt64, CacheBytes: 512 * mib}))
	if err != nil {
		t.Fatal(err)
	}
	defer (&blobStore{Engine: e, t: t}).close()
	tender := tender{e: e, release: func() {}}
	for _, idle := range []bool{false, true} {
		e.SetIdle(idle)
		if tender.step(time.Now()); tender.withheld != 0 {
			t.Errorf("idle %t: %d bytes are withheld", idle, tender.withheld)
		}
	}
}

func TestFlushesRestAndCoresBoundCompactions(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, Cores: 8}))
	if err != nil {
		t.Fatal(err)
	}
	defer (&blobStore{Engine: e, t: t}).close()
	_, most := e.Options.CompactionConcurrencyRange()
	if rests := e.pace.mayRest(flushCategory); !rests || most != 4 {
		t.Errorf("rests: %t; %d LSM compactions", rests, most)
	}
}

func TestSmallStoreKeepsSmallMemTables(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, MemoryLimit: math.MaxInt64}))
	if err != nil {
		t.Fatal(err)
	}
	s := &blobStore{Engine: e, t: t}
	defer s.close()
	defer e.Hurry()()
	tender := tender{e: e, release: func() {}}
	defer func() { tender.release() }()
	value := make([]byte, 100<<10)
	for range 1000 {
		tender.step(time.Now())
		s.must(e.DB.Set([]byte("k"), value, pebble.Sync))
	}
	for _, size := range fileSizes(t, e.dir.fs, ".log") {
		if size > DefaultMemTableBytes {
			t.Errorf("a WAL file has %d bytes", size)
		}
	}
}

func TestPressureFollowsLevel0(t *testing.T) {
	e := openSmall(t, vfs.NewMem(), func(o *pebble.Options) { o.DisableAutomaticCompactions = true })
	s := &blobStore{Engine: e, t: t}
	g := background.NewGroup(background.System{})
	e.StartTending(g)
	defer func() { g.Stop(); g.Wait(); s.close() }()
	defer e.Hurry()()
	for sublevels := 1; sublevels < pressedSublevels+MaxPressure+2; sublevels++ {
		s.must(e.DB.Set([]byte("k"), nil, pebble.NoSync))
		s.must(e.Flush(t.Context()))
		want := min(max(sublevels-pressedSublevels+1, 0), MaxPressure)
		s.eventually("the pressure does not follow", func() bool { return e.Pressure() == want })
	}
	s.must(e.DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	s.eventually("the pressure stays", func() bool { return e.Pressure() == 0 })
}

func TestPressurePeaksBeforeMemTablesStallWriters(t *testing.T) {
	if calm, last := pressureOf(0, maxCalmMemTables+1), pressureOf(0, maxMemTables-1); calm != 0 || last != MaxPressure {
		t.Errorf("pressure %d when calm, %d before the stall", calm, last)
	}
}
