package engine

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/internal/capacity"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
)

const censusKeys = 25_000

// withKeys returns an engine whose last level has censusKeys keys, and its tender after a complete census.
func withKeys(t *testing.T, cfg Config) (*blobStore, *tender) {
	cfg.Dir = "data"
	cfg.NewIDs = func() (uint64, uint64) { return 7, 9 }
	cfg.Simulated = true
	e, err := Open(Standalone(cfg))
	if err != nil {
		t.Fatal(err)
	}
	s := &blobStore{Engine: e, t: t}
	t.Cleanup(s.close)
	store, err := mvcc.Open(e.DB, mvcc.NoHost, mvcc.Options{})
	s.must(err)
	for i := range censusKeys {
		b := e.DB.NewBatch()
		s.must(store.Apply(b, int64(i+2), []mvcc.Effect{{Key: fmt.Appendf(nil, "%06d", i), Version: 1}}))
		s.must(b.Commit(pebble.NoSync))
	}
	s.must(store.Close())
	s.must(e.DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	tender := &tender{e: e, release: func() {}}
	s.eventually("the census stays incomplete", func() bool {
		tender.step(tender.surveyed.Add(time.Second))
		return tender.census.complete
	})
	return s, tender
}

func (s *blobStore) getAnywhere(gets int) {
	host := mvcc.NoHost
	host.FiltersExceedCache = s.FiltersExceedCache
	store, err := mvcc.Open(s.DB, host, mvcc.Options{})
	s.must(err)
	random := rand.New(rand.NewPCG(1, 0))
	for range gets {
		key := fmt.Appendf(nil, "%06d", random.IntN(censusKeys))
		if kv, err := store.PrevKV(key, censusKeys+2); kv == nil {
			s.t.Fatalf("%s is missing: %v", key, err)
		}
	}
}

func TestFiltersThatExceedTheCacheAreNotRead(t *testing.T) {
	for blocks, exceed := range map[int64]bool{32 << 10: true, 32 * mib: false} {
		s, _ := withKeys(t, Config{FS: vfs.NewMem(), CacheBytes: 2*mib + blocks, MemTableBytes: mib})
		read := func() int64 {
			filter := s.DB.Metrics().Filter
			return filter.Hits + filter.Misses
		}
		before := read()
		s.getAnywhere(100)
		if n := read() - before; s.FiltersExceedCache() != exceed || (n < 10) != exceed && !invariants.Enabled {
			t.Errorf("with %d bytes of blocks, 100 gets read %d filters", blocks, n)
		}
	}
}

func TestSmallChangesDoNotListAllSSTables(t *testing.T) {
	s, tender := withKeys(t, Config{FS: vfs.NewMem()})
	first := tender.census
	for range 10 {
		s.must(s.DB.Set([]byte("k"), nil, pebble.NoSync))
		s.must(s.Flush(t.Context()))
		tender.step(tender.surveyed.Add(time.Second))
	}
	if !reflect.DeepEqual(tender.census, first) {
		t.Errorf("listed again: %+v, then %+v", first, tender.census)
	}
}

func TestSSTablesStayOpenWithinTheDescriptorLimit(t *testing.T) {
	for descriptors, reopens := range map[uint64]bool{256: true, 65536: false} {
		var opens atomic.Int64
		fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, ".sst") {
				opens.Add(1)
			}
			return nil
		}))
		s := &blobStore{t: t, Engine: openSmall(t, fs, func(o *pebble.Options) {
			o.MaxOpenFiles = capacity.Machine{Descriptors: descriptors}.OpenFiles()
			o.DisableAutomaticCompactions = true
		})}
		t.Cleanup(s.close)
		const tables = 200
		for i := range byte(tables) {
			s.must(s.DB.Set([]byte{'k', i}, nil, pebble.NoSync))
			s.must(s.DB.Flush())
		}
		for range 2 {
			opens.Store(0)
			for i := range byte(tables) {
				_, closer, err := s.DB.Get([]byte{'k', i})
				s.must(err)
				s.must(closer.Close())
			}
		}
		if n := opens.Load(); (n > tables/4) != reopens {
			t.Errorf("with %d descriptors, %d gets opened %d SSTables", descriptors, tables, n)
		}
	}
}
