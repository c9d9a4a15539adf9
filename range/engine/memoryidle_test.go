package engine

import (
	"math"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestIdleEngineShrinksItsCaches(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, MemoryLimit: math.MaxInt64}))
	if err != nil {
		t.Fatal(err)
	}
	s := &blobStore{Engine: e, t: t}
	defer s.close()
	defer e.Hurry()()
	const rows, valueBytes = 300, 50 << 10
	for i := range rows {
		s.must(e.DB.Set(userKey(i), make([]byte, valueBytes), pebble.NoSync))
	}
	s.must(e.ReleaseMemTables(t.Context()))
	tender := tender{e: e, release: func() {}}
	defer func() { tender.release() }()
	for _, idle := range []bool{false, true, false} {
		e.SetIdle(idle)
		tender.step(time.Now())
		read, err := e.rowBytes(userKey(0), nil)
		s.must(err)
		cached, flushAt := e.cache.Size(), e.logs.flushAt.Load()
		if read < rows*valueBytes || idle != (cached < rows*valueBytes*2/3) || idle != (flushAt <= idleMemTableBytes) {
			t.Errorf("idle %v: read %d bytes, cached %d, flushes at %d", idle, read, cached, flushAt)
		}
	}
}

func TestIdlenessLeavesLargeStoresAndGivenSizesAlone(t *testing.T) {
	auto, given := memoryFor(Config{MemoryLimit: math.MaxInt64}), memoryFor(Config{MemoryLimit: math.MaxInt64, CacheBytes: 256 * mib, MemTableBytes: 32 * mib})
	for m, storeBytes := range map[memory]int64{auto: 4096 * mib, given: 0} {
		if at := m.flushAt(storeBytes, true); at != 0 {
			t.Errorf("%+v with %d bytes: flushes at %d", m, storeBytes, at)
		}
	}
}

func TestAYoungLogIsNotFlushedEarly(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, MemoryLimit: math.MaxInt64}))
	if err != nil {
		t.Fatal(err)
	}
	s := &blobStore{Engine: e, t: t}
	defer s.close()
	tender, began := tender{e: e, release: func() {}}, time.Now()
	defer func() { tender.release() }()
	e.logs.flushAt.Store(1)
	s.must(e.DB.Set(userKey(0), nil, pebble.Sync))
	for _, age := range []time.Duration{0, minLogAge - 1, minLogAge} {
		tender.storeBytes = tinyStoreBytes + 1
		if tender.step(began.Add(age)); e.logs.rotated.Load() != (age == minLogAge) {
			t.Errorf("after %v, flushed: %t", age, e.logs.rotated.Load())
		}
	}
}

func TestMemTablesAreReleasedOnlyAfterAWrite(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }}))
	if err != nil {
		t.Fatal(err)
	}
	s := &blobStore{Engine: e, t: t}
	defer s.close()
	for i, writes := range []bool{true, false, false, true} {
		before := e.WrittenBytes()
		s.must(e.ProbeWrite())
		if writes {
			s.must(e.DB.Set(userKey(i), nil, pebble.NoSync))
		}
		e.logs.rotated.Store(false)
		s.must(e.ReleaseMemTables(t.Context()))
		if rotated, grown := e.logs.rotated.Load(), e.WrittenBytes() != before; rotated != writes || grown != writes {
			t.Errorf("step %d: a new WAL %t, more written bytes %t", i, rotated, grown)
		}
	}
}
