package watch

import (
	"maps"
	"slices"
)

// The watchers of a stopped stream leave their groups, so they hold no feed, tail or previous versions. One that has had
// all its events stays until the next one: outside its group, a compaction could cancel it although it has missed nothing.

// stoppedAfter is how many times its limit may arrive while a stream takes nothing, before it counts as stopped.
const stoppedAfter = 4

// suspend takes the watchers that wait for a stopped stream out of their groups.
func (s *Stream) suspend() {
	delete(s.hub.lagging, s)
	s.hub.stopped[s] = true
	for _, w := range slices.Concat(s.ready, s.waiting) {
		if w.group != nil {
			s.hub.leave(w)
		}
	}
	s.ready, s.waiting = nil, nil
}

// rejoin has the suspended watchers of a stream that reads again join as new ones do, each at its position.
func (s *Stream) rejoin() {
	h := s.hub
	delete(h.stopped, s)
	for _, id := range slices.Sorted(maps.Keys(s.watchers)) {
		if w := s.watchers[id]; w.group == nil {
			if h.join(w); h.complete(w.group) < w.pos { // After a merge, a new group may be less complete than the old one.
				w.first = w.pos + 1
			}
			h.settle(w)
		}
	}
}
