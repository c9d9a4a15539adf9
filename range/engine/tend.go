package engine

import (
	"context"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// surveyInterval is the time between two looks at the size of the store and at its SSTables.
	surveyInterval = time.Second
	// In a store of more than tinyStoreBytes, minLogAge precedes an early flush, so a bulk load gets
	// whole memtables. Every few flushes, an LSM compaction rewrites all that they overlap.
	minLogAge      = 2 * time.Second
	tinyStoreBytes = 2 * DefaultMemTableBytes
	// A WAL that takes calmLogAge to fill shows that a bulk load is over.
	calmLogAge = 3 * minLogAge
	// releaseTimeout bounds the wait for a flush that cannot finish, as on a full disk.
	releaseTimeout = 10 * time.Second
	// withholdStep is the least change of the cache's size.
	withholdStep = 4 << 20
)

// StartTending adapts the engine to its store and its load: it sizes the cache and the memtables,
// and measures the pressure. The group must have ended before Close.
func (e *Engine) StartTending(g *background.Group) {
	g.Go(func(task *background.Task) {
		t := tender{e: e, release: func() {}}
		defer func() { t.release(); e.pressure.Store(0) }()
		changed := &e.logs.changed
		if e.cfg.Simulated {
			changed = new(background.Signal)
		}
		for !task.Stopped() && e.Fault.Err() == nil {
			if t.step(task.Now()) {
				g.Go(e.releaseOutgrownMemTables)
			}
			if e.Pressure() > 0 {
				task.Wait(changed, lookInterval)
			} else {
				task.Wait(changed, task.OnGrid(surveyInterval))
			}
		}
	})
}

// releaseOutgrownMemTables is a task. Pebble reuses its memtables, so all pages that a bulk load has
// touched would stay resident.
func (e *Engine) releaseOutgrownMemTables(task *background.Task) {
	ctx, cancel := context.WithCancel(task.Context())
	defer cancel()
	defer task.Group().After(releaseTimeout, cancel)()
	_ = e.ReleaseMemTables(ctx) // The engine reports failed flushes itself.
}

type tender struct {
	e        *Engine
	surveyed time.Time
	// logBegan is when the open WAL was first noticed.
	logBegan time.Time
	// outgrown is set once a young WAL was spared, so that its memtable grew beyond the usual size.
	outgrown bool
	// failedAt is when the last failure of a flush or LSM compaction was noticed.
	failedAt time.Time
	// storeBytes is the size of the store's files at the last survey.
	storeBytes int64
	census     census
	demand     blockDemand
	// blockSpace is what the cache had for blocks after the last step.
	blockSpace int64
	// withheld bytes of the cache are given back by release.
	withheld int64
	release  func()
}

// step measures the pressure, starts a flush if the WAL is full and old enough, and adjusts the memory sizes.
// It reports whether the memtables should be released.
func (t *tender) step(now time.Time) (release bool) {
	e := t.e
	m := e.DB.Metrics()
	depth := level0Backlog(e.DB, m)
	if e.failed.Swap(false) {
		t.failedAt = now
	}
	if now.Sub(t.failedAt) < failingPeriod {
		depth = 0
	}
	e.pressure.Store(int32(pressureOf(depth, int(int64(m.MemTable.Size)/e.memory.memTable))))
	release = t.flushEarly(now)
	if now.Sub(t.surveyed) >= surveyInterval*9/10 { // the pause may be shortened
		t.surveyed = now
		t.survey(m)
		t.demand.observe(t.readCache(now, m), e.memory.cache)
	}
	e.logs.flushAt.Store(e.memory.flushAt(t.storeBytes, e.idle.Load()))
	t.sizeCache(m)
	return release
}

// flushEarly starts a flush if the WAL is full and old enough. It reports whether that is the first
// calm one after a bulk load.
func (t *tender) flushEarly(now time.Time) (bulkEnded bool) {
	logs := t.e.logs
	if logs.rotated.Swap(false) {
		t.logBegan = now
	}
	age := now.Sub(t.logBegan)
	if t.storeBytes > tinyStoreBytes && age < minLogAge {
		t.outgrown = t.outgrown || logs.full.Load()
		return false
	}
	if !logs.full.Swap(false) {
		return false
	}
	// A failure is the engine's fault, which its writers report.
	_, _ = t.e.beginFlush()
	if !t.outgrown || age < calmLogAge {
		return false
	}
	t.outgrown = false
	return true
}

// readCache takes a reading for blockDemand. If the disk's reads are unknown, every miss counts as one.
func (t *tender) readCache(now time.Time, m *pebble.Metrics) cacheReading {
	r := cacheReading{
		at: now, misses: m.BlockCache.Misses, diskBytes: m.BlockCache.Misses * maxMissBytes,
		pointReads: m.Filter.Misses, // The filter has not spared them the search.
		full:       m.BlockCache.Size >= t.blockSpace/4*3,
	}
	if bytes, known := t.e.cfg.DiskReadBytes(); known {
		r.diskBytes = bytes
	}
	return r
}

// sizeCache withholds the part of the cache that is not needed. Pebble itself withholds the whole
// size of each memtable, however little of it is used.
func (t *tender) sizeCache(m *pebble.Metrics) {
	e := t.e
	space := e.memory.cache - int64(m.MemTable.Size+m.MemTable.ZombieSize)
	unneeded := e.scans.withheld(space)
	if e.memory.autoCache {
		needed := e.memory.blockFloor(t.storeBytes, t.census.filterBytes, e.idle.Load()) + t.demand.bytes
		unneeded = max(unneeded, space-needed)
	}
	if want := unneeded / withholdStep * withholdStep; want != t.withheld {
		t.release()
		t.withheld, t.release = want, e.cache.Reserve(int(want))
	}
	t.blockSpace = max(space-t.withheld, 0)
	e.filtersExceedCache.Store(t.census.filterBytes > t.blockSpace/2)
}

// survey measures the store, and lists its SSTables if the last census is outdated.
func (t *tender) survey(m *pebble.Metrics) {
	e := t.e
	t.storeBytes = int64(m.Table.Local.LiveSize + m.BlobFiles.LiveSize)
	if !t.census.outdated(m) {
		return
	}
	levels, err := e.DB.SSTables()
	if err != nil {
		return
	}
	t.census = takeCensus(levels, m)
	e.separation.noteInline(t.census.inline)
}
