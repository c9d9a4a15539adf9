package watch

import (
	"maps"
	"slices"
)

// A short queue still takes a response of any size, so many streams that are not read would hold any amount of
// memory. The streams of a tenant that has queued too much are therefore rationed: they take only small
// responses, and a watcher whose next revision is larger waits until the tenant's queues have shrunk.

// ration is the most bytes of events in a response for a rationed stream.
func (h *Hub) ration() int { return h.limits.CatchUpBytes / 32 }

// exhausted reports whether a principal has queued more than is left of twice the limit, and more than
// one stream may. So others alone never exhaust it.
func (h *Hub) exhausted(p *principal) bool {
	return p.queued > max(2*h.limits.QueuedBytes-h.queued, h.limits.StreamBytes)
}

func (s *Stream) rationed() bool { return s.tenant && s.hub.exhausted(s.principal) }

// withheld returns the first revision of a response that exceeds the stream's ration, or 0.
func (s *Stream) withheld(r *Response) int64 {
	if !s.rationed() {
		return 0
	}
	left := s.hub.ration()
	for _, e := range r.events {
		if left -= e.size; left < 0 {
			return e.revision
		}
	}
	for _, run := range r.packed.runs {
		if left -= len(run.bytes()); left < 0 {
			return r.packed.revision
		}
	}
	return 0
}

// endBefore drops the events from a revision on, and keeps no reference to them.
func (r *Response) endBefore(revision int64) {
	if n := slices.IndexFunc(r.events, func(e *event) bool { return e.revision >= revision }); n >= 0 {
		r.events = slices.Clone(r.events[:n])
	}
	r.packed = packed{}
}

// starve notes that a watcher of the stream waits for the rationing to end.
func (s *Stream) starve() {
	p := s.principal
	if p.starved == nil {
		p.starved, s.hub.starving = map[int64]*Stream{}, append(s.hub.starving, p)
	}
	p.starved[s.number] = s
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
