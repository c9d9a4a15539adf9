package watch

import (
	"maps"
	"slices"
)

// A short queue still takes a response of any size, so many streams that are not read would hold any amount of
// memory. The streams of a tenant that has queued too much are therefore rationed: they take only small
// responses, and a watcher whose next revision is larger waits until the tenant's queues have shrunk.

// ration is the most bytes of events in a response for a rationed stream.
func (b *queueBudget) ration() int { return b.limits.CatchUpBytes / 32 }

// exhausted reports whether a principal has queued more than is left of twice the limit, and more than
// one stream may. So others alone never exhaust it.
func (b *queueBudget) exhausted(p *principal) bool {
	return p.queued > max(2*b.limits.QueuedBytes-b.queued, b.limits.StreamBytes)
}

// rationed reports whether a stream takes only small responses now.
func (b *queueBudget) rationed(s *Stream) bool { return s.tenant && b.exhausted(s.principal) }

// starve has a watcher wait for the rationing of its stream to end.
func (b *queueBudget) starve(w *watcher) {
	s := w.stream
	w.become(stateStarved)
	s.starved = append(s.starved, w)
	p := s.principal
	if p.starved == nil {
		p.starved = map[int64]*Stream{}
		b.starving = append(b.starving, p)
	}
	p.starved[s.number] = s
}

// resume ends the wait of the stream's starved watchers.
func (s *Stream) resume() {
	starved := s.starved
	s.starved = nil
	settleAll(starved)
}

// relieve resumes the starved streams of the principals that are no longer exhausted.
func (b *queueBudget) relieve() {
	b.starving = slices.DeleteFunc(b.starving, func(p *principal) bool {
		if b.exhausted(p) {
			return false
		}
		for _, number := range slices.Sorted(maps.Keys(p.starved)) {
			p.starved[number].resume()
		}
		p.starved = nil
		return true
	})
}
