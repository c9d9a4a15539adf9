package watch

import (
	"maps"
	"slices"
)

// A short queue still takes a response of any size, so many streams that are not read would hold any amount of
// memory. The streams of a tenant that has queued too much are therefore rationed: they take only small
// responses, and a watcher whose next revision is larger waits until the tenant's queues have shrunk.

// ration is the most bytes of events in a response for a rationed stream.
func (h *Hub) ration() int { return h.cfg.Limits.CatchUpBytes / 32 }

// exhausted reports whether a principal has queued more than is left of twice the limit, and more than
// one stream may. So others alone never exhaust it.
func (h *Hub) exhausted(p *principal) bool {
	return p.queued > max(2*h.cfg.Limits.QueuedBytes-h.queued, h.cfg.Limits.StreamBytes)
}

func (s *Stream) rationed() bool { return s.tenant && s.hub.exhausted(s.principal) }

// starve has a watcher wait for the rationing to end.
func (s *Stream) starve(w *watcher) {
	s.starved = append(s.starved, w)
	p := s.principal
	if p.starved == nil {
		p.starved, s.hub.starving = map[int64]*Stream{}, append(s.hub.starving, p)
	}
	p.starved[s.number] = s
}

// resume ends the wait of the stream's starved watchers.
func (s *Stream) resume() {
	starved := s.starved
	s.starved = nil
	s.hub.settleAll(starved)
}

// relieve resumes the starved streams of the principals that are no longer exhausted.
func (h *Hub) relieve() {
	h.starving = slices.DeleteFunc(h.starving, func(p *principal) bool {
		if h.exhausted(p) {
			return false
		}
		for _, number := range slices.Sorted(maps.Keys(p.starved)) {
			p.starved[number].resume()
		}
		p.starved = nil
		return true
	})
}
