package engine

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// surveyInterval is the time between two looks at the size of the store and at its SSTables.
	surveyInterval = time.Second
	// withholdStep is the least change of the cache's size.
	withholdStep = 8 << 20
)

// Tend adapts the engine to its store and its load until stop is closed: it sizes the cache and
// the memtables, and measures the pressure. It must have returned before Close.
func (e *Engine) Tend(stop <-chan struct{}) {
	t := tender{e: e, release: func() {}}
	defer func() { t.release(); e.pressure.Store(0) }()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-stop:
			return
		case <-timer.C:
		case <-e.logs.changed:
		}
		if e.Fault.Err() != nil {
			return
		}
		t.step(time.Now())
		if e.Pressure() > 0 {
			timer.Reset(lookInterval)
		} else {
			timer.Reset(surveyInterval)
		}
	}
}

type tender struct {
	e        *Engine
	surveyed time.Time
	// unneeded is the part of the cache that a store of the surveyed size does not get.
	unneeded int64
	// withheld bytes of the cache are given back by release.
	withheld int64
	release  func()
}

func (t *tender) step(now time.Time) {
	e := t.e
	m := e.DB.Metrics()
	sublevels := int(m.Levels[0].Sublevels)
	if now.Sub(time.Unix(0, e.failedAt.Load())) < failingPeriod {
		sublevels = 0
	}
	e.pressure.Store(int32(pressureOf(sublevels, int(int64(m.MemTable.Size)/e.memory.memTable))))
	if e.logs.full.Swap(false) {
		// A failure is the engine's fault, which its writers report.
		_, _ = e.beginFlush()
	}
	if now.Sub(t.surveyed) >= surveyInterval {
		t.surveyed = now
		t.survey(m)
	}
	blockSpace := e.memory.cache - int64(m.MemTable.Size+m.MemTable.ZombieSize)
	if want := max(t.unneeded, e.scans.withheld(blockSpace)) / withholdStep * withholdStep; want != t.withheld {
		t.release()
		t.withheld, t.release = want, e.cache.Reserve(int(want))
	}
}

func (t *tender) survey(m *pebble.Metrics) {
	e := t.e
	storeBytes := int64(m.Table.Local.LiveSize + m.BlobFiles.LiveSize)
	e.logs.flushAt.Store(e.memory.flushAt(storeBytes))
	t.unneeded = e.memory.withheld(storeBytes)
	if !e.SeparatesValues() {
		return
	}
	if levels, err := e.DB.SSTables(); err == nil {
		e.separation.survey(levels)
	}
}
