package store

const (
	// Workers measure their load and shed some of it in alternate phases of phaseTicks, so that each
	// compares figures of the same period.
	phaseTicks = 5
	// itemBytes is the work of handling one inbox item.
	itemBytes = 1 << 10
)

// balance runs between rounds, and reports whether it has given a range to another worker.
func (s *shard) balance() (moved bool) {
	cfg := &s.store.cfg
	phase := s.store.ticks.Load() / phaseTicks
	if phase == s.phase || cfg.Shards == 1 || s.index >= cfg.Shards {
		return false
	}
	s.phase = phase
	if phase%2 == 0 {
		s.measure()
		return false
	}
	return s.workload.Load() >= cfg.BusyBytes && s.shed()
}

// measure ends a period. A workload is a moving average of the work in a period.
func (s *shard) measure() {
	var sum int64
	for _, sl := range s.loaded {
		sl.workload = (sl.workload + sl.work) / 2
		sl.work = 0
		sum += sl.workload
	}
	s.workload.Store(sum)
}

// shed gives one range to the idlest worker, if that has at most two thirds of this one's workload.
func (s *shard) shed() (moved bool) {
	s.store.moving.Lock()
	defer s.store.moving.Unlock()
	to := s
	for _, other := range s.store.shards[:s.store.cfg.Shards] {
		if other.workload.Load() < to.workload.Load() && !other.stalled() {
			to = other
		}
	}
	gap := s.workload.Load() - to.workload.Load()
	if 3*gap < s.workload.Load() {
		return false
	}
	sl := bestToMove(s.loaded, gap)
	return sl != nil && s.handOver(sl, to)
}

// stalled reports whether the worker has missed a tick. It then does little work, but is not idle.
func (s *shard) stalled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.ticks > 1
}

// bestToMove returns the range whose move narrows the gap between two workers most, or nil. It leaves
// those that hardly matter, and those that would mostly reverse the gap.
func bestToMove(slots []*slot, gap int64) (best *slot) {
	bestGain := gap / 64
	for _, sl := range slots {
		gain := min(sl.workload, gap-sl.workload)
		if gain > bestGain && 4*sl.workload <= 3*gap {
			best = sl
			bestGain = gain
		}
	}
	return best
}
