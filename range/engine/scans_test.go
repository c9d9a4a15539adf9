package engine

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestScanDoesNotFillTheBlockCache(t *testing.T) {
	e := openSmall(t, vfs.NewMem(), nil)
	s := &blobStore{Engine: e, t: t}
	defer s.close()
	defer e.Hurry()()
	const rows, valueBytes = 160, mib / 2
	b := e.DB.NewBatch()
	for i := range rows {
		s.must(b.Set([]byte{'k', byte(i)}, make([]byte, valueBytes), nil))
	}
	s.must(b.Commit(pebble.NoSync))
	s.must(e.Flush(t.Context()))
	tender := tender{e: e, release: func() {}}
	defer func() { tender.release() }()
	cachedAfterScan := func() int64 {
		tender.step(time.Now())
		_, err := e.rowBytes([]byte{'k'}, nil)
		s.must(err)
		return e.cache.Size()
	}
	s.eventually("the batch is not released", func() bool {
		m := e.DB.Metrics()
		return m.MemTable.Size+m.MemTable.ZombieSize < 4*mib
	})
	limit := e.cache.Size() + scanGrowthBytes + 2*withholdStep // Each shard of the cache may hold a block too many.
	end := e.BeginScan()
	if got := cachedAfterScan(); got > limit {
		t.Errorf("%d bytes are cached during a scan, want at most %d", got, limit)
	}
	end()
	if got := cachedAfterScan(); got <= limit {
		t.Errorf("only %d bytes are cached after the scan has ended", got)
	}
}
