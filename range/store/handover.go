package store

import (
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/background"
)

// handOver gives a slot, with its member, inbox and callbacks, to another worker unless that has stopped.
// It runs between rounds, so all that the member has staged is committed. It waits for no sync.
func (s *shard) handOver(sl *slot, to *shard) (moved bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	to.mu.Lock()
	defer to.mu.Unlock()
	if to.mu.refusing != nil {
		return false
	}
	is := func(other *slot) bool { return other == sl }
	s.loaded = slices.DeleteFunc(s.loaded, is)
	s.gated = slices.DeleteFunc(s.gated, is)
	s.mu.ready = slices.DeleteFunc(s.mu.ready, is)
	delete(s.mu.slots, sl.id)
	s.counters.loaded.Add(-1)
	s.workload.Add(-sl.workload)

	sl.gated = false
	sl.queued = false
	sl.arriving = true
	s.due = sl.carry(s.due)
	for _, p := range s.syncing {
		p.durable = sl.carry(p.durable)
	}

	to.workload.Add(sl.workload)
	to.mu.slots[sl.id] = sl
	to.queueLocked(sl)
	all := maps.Clone(*s.store.moved.Load())
	all[sl.id] = to
	s.store.moved.Store(&all)
	background.Wake(to.wake)
	return true
}

// carry takes the slot's own callbacks, in order, and returns the others.
func (sl *slot) carry(callbacks []slotFunc) (others []slotFunc) {
	for _, c := range callbacks {
		if c.slot == sl {
			sl.carried = append(sl.carried, c)
		} else {
			others = append(others, c)
		}
	}
	return others
}

// adopt completes a hand-over, before the slot's first turn here. The engine has one WAL, so this round's
// sync covers the batches of the previous worker, and the callbacks that waited for those wait for it.
func (s *shard) adopt(sl *slot) {
	s.addLoaded(sl)
	r := &s.round
	r.durable = append(r.durable, sl.carried...)
	sl.carried = nil
	sl.arriving = false
	r.sync = true
	// An empty batch would not be synced.
	if err := r.Batch.LogData(nil, nil); err != nil {
		s.store.fail(fmt.Errorf("adopt group %d: %w", sl.id, err))
	}
}
