package store

import "slices"

// revival is the inbox item of Revive.
type revival struct{}

// Revive lets a group that has failed load again. The caller has erased the rows that failed.
// Items that were posted before may still be refused.
func (s *Store) Revive(id uint64) { s.Post(id, revival{}) }

// takeRevivals removes revivals from the items of a slot's turn, and acts on them.
func (s *shard) takeRevivals(sl *slot) {
	last := -1
	for i, ev := range s.items {
		if _, ok := ev.(revival); ok {
			last = i
		}
	}
	if last < 0 {
		return
	}
	if sl.failure != nil {
		for _, ev := range s.items[:last] {
			Refuse(ev, sl.failure)
		}
		s.items, sl.failure = slices.Delete(s.items, 0, last), ErrReloaded
	}
	s.items = slices.DeleteFunc(s.items, func(ev any) bool { _, ok := ev.(revival); return ok })
}
