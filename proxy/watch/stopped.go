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
func (r *retention) suspend(s *Stream) {
	delete(r.lagging, s)
	r.stopped[s] = true
	for _, w := range slices.Concat(s.ready, s.waiting) {
		if !w.ended() {
			w.fallBehind()
			r.groups.leave(w)
			w.become(stateSuspended)
		}
	}
	s.ready, s.waiting = nil, nil
}

// maybeRejoin is for a stream that takes again. If it had stopped, its suspended watchers join as new ones do, each at
// its position.
func (r *retention) maybeRejoin(s *Stream) {
	if !r.stopped[s] {
		return
	}
	delete(r.stopped, s)
	for _, id := range slices.Sorted(maps.Keys(s.watchers)) {
		w := s.watchers[id]
		if w.state != stateSuspended {
			continue
		}
		r.groups.join(w)
		if r.view.completeFor(w.group) < w.pos { // After a merge, a new group may be less complete than the old one.
			w.first = w.pos + 1
		}
		w.settle()
	}
}
