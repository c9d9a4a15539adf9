package compactor

import (
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// slowTicks separates the looks at what changes slowly or is costly to read: the floors, and ranges
	// that have stayed incomplete.
	slowTicks = 10
	// minGatherSkipped is how many events a pass may read in vain at no noticeable cost.
	minGatherSkipped = 16 << 10
)

// schedule says when the garbage of a compaction is due. Its times are in ticks.
//
//	wanted ─ delay ─► aged ─ the range is complete ─► ready ─ grace period ─► pass
type schedule struct {
	now int64
	// wanted is what compactions allow to remove. aging is what it was at the time since, and aged what
	// it was at least a delay ago.
	wanted, aging, aged mvcc.Thresholds
	since               int64
	// ready may be removed from readyAt on. Later grace periods and requests change neither, so they
	// cannot starve it. graceEnd is when the newest grace period ends.
	ready             mvcc.Thresholds
	readyAt, graceEnd int64
	// stalled: all that is aged and not removed is in incomplete ranges.
	stalled bool
	// taken: the last look at the schedule took ready. beganAt is when the last pass with it began, and
	// gatherEnd when the next may.
	taken              bool
	beganAt, gatherEnd int64
	// partialFrom is when a wait for some keys may next begin a pass.
	partialFrom int64
}

// age moves what has waited for the delay on, and lets newer compactions begin to wait.
func (s *schedule) age(delay int64) {
	for range 2 {
		if !s.aging.Exceeds(s.aged) {
			s.aging, s.since = s.wanted, s.now
		}
		if s.now-s.since < delay || !s.aging.Exceeds(s.aged) {
			return
		}
		s.aged, s.stalled = mvcc.MaxThresholds(s.aged, s.aging), false
	}
}

func (s *schedule) began() {
	if s.taken {
		s.ready, s.beganAt = mvcc.Thresholds{}, s.now
	}
}

// ended has the next passes gather more spans, if this one read mostly other spans' events.
func (s *schedule) ended(pass mvcc.GCPass, gatherTicks int) {
	if pass.Skipped <= max(pass.Collected, minGatherSkipped) {
		return
	}
	s.partialFrom = s.now + int64(min(gatherTicks, slowTicks))
	if s.taken {
		s.gatherEnd = s.beganAt + int64(gatherTicks)
	}
}

// BeginGrace says that events of an old revision are about to become readable. A compaction
// that becomes ready in the next Config.GraceTicks waits until those have passed, unless
// somebody waits for it (Await) or room is short. Call it before Config.CompleteByKey rises.
func (c *Compactor) BeginGrace() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.schedule.graceEnd = c.mu.schedule.now + int64(c.cfg.GraceTicks)
}

// Tick passes one tick, and has a compaction that waits look whether it can go on.
func (c *Compactor) Tick() {
	delay, urgent := c.delay(), c.urgent() || c.hasWaiter((*waiter).partial)
	c.mu.Lock()
	s := &c.mu.schedule
	s.now++
	s.age(delay)
	look := urgent || s.now%slowTicks == 0
	stalled := s.stalled
	c.mu.Unlock()
	if look {
		c.refresh()
	}
	if urgent || (look || !stalled) && c.Waiting() {
		c.Kick()
	}
}

// delay is at most one tick while room is short, or nearly. That lets writes in flight arrive, so that one pass
// serves all ranges.
func (c *Compactor) delay() int64 {
	if c.cfg.Hurry() || c.cfg.SkipDelay() {
		return min(int64(c.cfg.DelayTicks), 1)
	}
	return int64(c.cfg.DelayTicks)
}

// refresh reads and returns what compactions allow to remove now.
func (c *Compactor) refresh() (wanted mvcc.Thresholds) {
	floors, delay := c.cfg.Floors(), c.delay()
	c.mu.Lock()
	defer c.mu.Unlock()
	wanted = mvcc.MaxThresholds(floors, mvcc.UniformThresholds(c.mu.requested))
	c.mu.schedule.wanted = wanted
	c.mu.schedule.age(delay)
	return wanted
}

// due returns the targets of a pass that may begin now. A key gets the revision of a compaction or 0.
func (c *Compactor) due() mvcc.Thresholds {
	removed, hurried := c.cfg.Store.Removed(), c.cfg.Hurry()
	c.mu.Lock()
	s := &c.mu.schedule
	s.taken = false
	waiters := slices.DeleteFunc(slices.Clone(c.mu.waiters), func(w *waiter) bool { return w.partial() && s.now < s.partialFrom })
	scheduled := (hurried || s.now >= s.gatherEnd) && s.aged.Exceeds(removed)
	c.mu.Unlock()
	if !scheduled && len(waiters) == 0 {
		return mvcc.Thresholds{}
	}
	wanted, complete := c.refresh(), c.cfg.CompleteByKey()
	// A key that its range has not reached stays where it is. A target in between would cost a
	// second pass, and the compaction's hash.
	reached := func(targets mvcc.Thresholds) mvcc.Thresholds {
		return mvcc.CombineThresholds(mvcc.MinThresholds(targets, wanted), complete, func(target, complete int64) int64 {
			if target > complete {
				return 0
			}
			return target
		})
	}
	var due []mvcc.Thresholds
	for _, w := range waiters {
		if w.flush {
			due = append(due, reached(w.want))
		} else if !w.want.Exceeds(wanted) && !w.want.Exceeds(complete) {
			due = append(due, w.want)
		}
	}
	if scheduled {
		c.mu.Lock()
		ready := reached(s.ready)
		if !ready.Exceeds(removed) {
			ready = reached(s.aged)
			s.ready, s.readyAt = ready, s.graceEnd
		}
		s.stalled = !ready.Exceeds(removed)
		if s.taken = !s.stalled && (hurried || s.now >= s.readyAt); s.taken {
			due = append(due, ready)
		}
		c.mu.Unlock()
	}
	return mvcc.MaxThresholds(due...)
}
