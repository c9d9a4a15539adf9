package store

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// saturatedDelay is the mean wait of a woken worker for a core from which the node counts as saturated.
	saturatedDelay = 100 * time.Microsecond
	// maxDelaySample and delaySamples keep a single pause from counting as saturation.
	maxDelaySample = 2 * time.Millisecond
	delaySamples   = 32
	// holdFactor bounds a wave by so many of these waits. A write has dozens on its way in any case.
	holdFactor = 32
	maxHold    = 10 * time.Millisecond
	// maxGathered writes per shard fill a round.
	maxGathered = 256
)

// gatherer makes rounds fuller while the node is short of CPU. A round that appends small writes starts
// a wave, and further ones stay outside the inboxes until one of its groups applies an entry. They then
// share a round, an fsync and a frame on every replica. Safe for concurrent use.
type gatherer struct {
	store *Store
	// delay is the moving average of the workers' waits for a core. It stays 0 without Start.
	delay atomic.Int64
	// wave is the number of the wave in flight, or 0. It changes under mu.
	wave atomic.Uint64

	mu struct {
		sync.Mutex
		waves uint64
		until time.Time
		held  []gathered
		// timer runs while anything is held.
		timer   *time.Timer
		stopped bool
	}
}

type gathered struct {
	id   uint64
	item any
}

// observe takes the time that a woken worker has waited for a core.
func (g *gatherer) observe(wait time.Duration) {
	g.delay.Add((int64(min(wait, maxDelaySample)) - g.delay.Load()) / delaySamples)
}

func (g *gatherer) saturated() bool {
	return g.store.cfg.Gathers != nil && time.Duration(g.delay.Load()) >= saturatedDelay
}

// join returns the wave in flight, which it starts if there is none.
func (g *gatherer) join() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.wave.Load() == 0 && !g.mu.stopped {
		g.mu.waves++
		g.wave.Store(g.mu.waves)
		g.mu.until = time.Now().Add(min(holdFactor*time.Duration(g.delay.Load()), maxHold))
	}
	return g.wave.Load()
}

// hold reports whether it has taken an item, which it posts when the wave ends.
func (g *gatherer) hold(id uint64, item any) bool {
	if g.wave.Load() == 0 || !g.store.cfg.Gathers(item) {
		return false
	}
	g.mu.Lock()
	wave := g.wave.Load()
	if wave == 0 {
		g.mu.Unlock()
		return false
	}
	g.mu.held = append(g.mu.held, gathered{id, item})
	if len(g.mu.held) == 1 {
		g.mu.timer = time.AfterFunc(time.Until(g.mu.until), func() { g.end(wave) })
	}
	full := len(g.mu.held) >= maxGathered*g.store.cfg.Shards
	g.mu.Unlock()
	if full {
		g.end(wave)
	}
	return true
}

// end ends a wave if it is still in flight, and posts what was held.
func (g *gatherer) end(wave uint64) {
	if wave == 0 || g.wave.Load() != wave {
		return
	}
	var refusals []func()
	g.mu.Lock()
	if g.wave.Load() == wave {
		if len(g.mu.held) > 0 {
			g.mu.timer.Stop()
		}
		for _, h := range g.mu.held {
			if err := g.store.shardOf(h.id).post(h.id, h.item); err != nil {
				refusals = append(refusals, func() { refuse(h.item, err) })
			}
		}
		clear(g.mu.held)
		g.mu.held = g.mu.held[:0]
		g.wave.Store(0) // only now may a later write pass
	}
	g.mu.Unlock()
	for _, f := range refusals {
		f() // it may post
	}
}

// stop ends the last wave.
func (g *gatherer) stop() {
	g.mu.Lock()
	g.mu.stopped = true
	g.mu.Unlock()
	g.end(g.wave.Load())
}

// delivering notes the items that a slot's worker is about to hand to its member.
func (g *gatherer) delivering(sl *slot, items []any) {
	sl.wrote = g.saturated() && (sl.wrote || slices.ContainsFunc(items, g.store.cfg.Gathers))
}

// committing puts the slots of a round that have appended small writes into a wave.
func (g *gatherer) committing(touched []*slot) {
	var wave uint64
	for _, sl := range touched {
		if sl.wrote && sl.appended {
			if wave == 0 {
				wave = g.join()
			}
			sl.wave, sl.wrote = wave, false
		}
		sl.appended = false
	}
}

// stopwatch times a worker from the first call that wakes it until it runs.
type stopwatch struct {
	base time.Time
	// started is the time since base, armed while the worker sleeps, and 0 while it runs.
	started atomic.Int64
}

const armed = -1

func (w *stopwatch) arm() { w.started.Store(armed) }

// start does nothing unless the stopwatch is armed. Any goroutine may call it.
func (w *stopwatch) start() {
	if w.started.Load() == armed {
		w.started.CompareAndSwap(armed, int64(time.Since(w.base)))
	}
}

// stop returns the time since start, if that was called.
func (w *stopwatch) stop() (time.Duration, bool) {
	started := time.Duration(w.started.Swap(0))
	return time.Since(w.base) - started, started > 0
}
