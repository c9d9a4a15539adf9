package engine

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/background"
)

const (
	// surveyInterval is the time between two looks at the size of the store and at its SSTables.
	surveyInterval = time.Second
	// In a store of more than tinyStoreBytes, minLogAge precedes an early flush, so a bulk load gets
	// whole memtables. Every few flushes, an LSM compaction rewrites all that they overlap.
	minLogAge      = 2 * time.Second
	tinyStoreBytes = 2 * DefaultMemTableBytes
	// withholdStep is the least change of the cache's size.
	withholdStep = 8 << 20
)

// StartTending adapts the engine to its store and its load: it sizes the cache and the memtables,
// and measures the pressure. The group must have ended before Close.
func (e *Engine) StartTending(g *background.Group) {
	g.Go(func(task *background.Task) {
		t := tender{e: e, release: func() {}}
		defer func() { t.release(); e.pressure.Store(0) }()
		changed := &e.logs.changed
		if e.simulated {
			changed = new(background.Signal)
		}
		for !task.Stopped() && e.Fault.Err() == nil {
			t.step(task.Now())
			if e.Pressure() > 0 {
				task.Wait(changed, lookInterval)
			} else {
				task.Wait(changed, surveyInterval)
			}
		}
	})
}

// Tend is StartTending on the system's runtime. It returns after stop is closed.
func (e *Engine) Tend(stop <-chan struct{}) { background.RunUntil(stop, e.StartTending) }

type tender struct {
	e        *Engine
	surveyed time.Time
	// logBegan is when the open WAL was first noticed.
	logBegan time.Time
	// failedAt is when the last failure of a flush or LSM compaction was noticed.
	failedAt time.Time
	// storeBytes is the size of the store's files at the last survey.
	storeBytes int64
	census     census
	// withheld bytes of the cache are given back by release.
	withheld int64
	release  func()
}

// step measures the pressure, starts a flush if the WAL is full and old enough, and adjusts the memory sizes.
func (t *tender) step(now time.Time) {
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
	if e.logs.rotated.Swap(false) {
		t.logBegan = now
	}
	if (t.storeBytes <= tinyStoreBytes || now.Sub(t.logBegan) >= minLogAge) && e.logs.full.Swap(false) {
		// A failure is the engine's fault, which its writers report.
		_, _ = e.beginFlush()
	}
	if now.Sub(t.surveyed) >= surveyInterval {
		t.surveyed = now
		t.survey(m)
	}
	blockSpace := e.memory.cache - int64(m.MemTable.Size+m.MemTable.ZombieSize)
	flushAt, unneeded := e.memory.flushAt(t.storeBytes), e.memory.withheld(t.storeBytes)
	if e.idle.Load() {
		flushAt, unneeded = e.memory.idleFlushAt(t.storeBytes), e.memory.idleWithheld(t.storeBytes, blockSpace)
	}
	e.logs.flushAt.Store(flushAt)
	if want := max(unneeded, e.scans.withheld(blockSpace)) / withholdStep * withholdStep; want != t.withheld {
		t.release()
		t.withheld, t.release = want, e.cache.Reserve(int(want))
	}
	e.filtersExceedCache.Store(t.census.filterBytes > max(blockSpace-t.withheld, 0)/2)
}

// survey measures the store, and lists its SSTables if the last census is outdated.
func (t *tender) survey(m *pebble.Metrics) {
	e := t.e
	t.storeBytes = int64(m.Table.Local.LiveSize + m.BlobFiles.LiveSize)
	separates := e.SeparatesValues()
	if !t.census.outdated(m, separates) {
		return
	}
	levels, err := e.DB.SSTables()
	if err != nil {
		return
	}
	t.census = takeCensus(levels, m, separates)
	if separates {
		e.separation.survey(levels)
	}
}
