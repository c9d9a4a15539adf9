package replica

import (
	"container/heap"
	"fmt"
	"slices"
)

// awaiter is one read that waits.
type awaiter struct {
	epoch    uint64
	revision int64
	since    int64
	done     func(error)
}

// wait has w answered when the replica is as far. It reports false if the state
// was dropped.
func (s *readState) wait(w awaiter) bool {
	s.mu.Lock()
	if s.mu.dropped {
		s.mu.Unlock()
		return false
	}
	if s.awaiting.Load() >= maxAwaiting {
		s.mu.Unlock()
		w.done(ErrTooManyRequests)
		return true
	}
	// The reader announces itself before it looks at the state again: either this look
	// sees a publication, or the publication sees the announcement.
	s.awaiting.Add(1)
	ok, err := s.resolves(w.epoch, w.revision)
	if ok || err != nil {
		s.awaiting.Add(-1)
		s.mu.Unlock()
		w.done(err)
		return true
	}
	heap.Push(&s.mu.waiters, w)
	s.mu.Unlock()
	return true
}

func (s *readState) release(resolved int64, newSpan bool) {
	var free []awaiter
	s.mu.Lock()
	if newSpan {
		early := s.mu.early
		s.mu.early = nil
		for _, w := range early {
			heap.Push(&s.mu.waiters, w)
		}
	}
	desc := s.desc.Load()
	for len(s.mu.waiters) > 0 && s.mu.waiters[0].revision <= resolved {
		w := heap.Pop(&s.mu.waiters).(awaiter)
		if desc == nil || desc.Epoch < w.epoch {
			s.mu.early = append(s.mu.early, w)
			continue
		}
		free = append(free, w)
	}
	s.awaiting.Add(int64(-len(free)))
	s.mu.Unlock()
	for _, w := range free {
		w.done(nil)
	}
}

// expire ends the reads that have waited since before a tick.
func (s *readState) expire(before int64) {
	for _, w := range s.takeWaiters(before) {
		w.done(fmt.Errorf("%w: range %d: %d, resolved %d", ErrAwaitExpired, s.rangeID, w.revision, s.resolved.Load()))
	}
}

// takeWaiters removes and returns the reads that have waited since before a tick.
func (s *readState) takeWaiters(before int64) (taken []awaiter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	take := func(w awaiter) bool {
		if w.since < before {
			taken = append(taken, w)
		}
		return w.since < before
	}
	s.mu.early = slices.DeleteFunc(s.mu.early, take)
	s.mu.waiters = slices.DeleteFunc(s.mu.waiters, take)
	heap.Init(&s.mu.waiters)
	s.awaiting.Add(int64(-len(taken)))
	return taken
}

// Before puts the lowest revision first in the heap of waiters.
func (w awaiter) Before(other awaiter) bool { return w.revision < other.revision }

// Placed does nothing, because only the first waiter is ever taken out.
func (awaiter) Placed(int) {}
