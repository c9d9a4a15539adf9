package watch

import (
	"cmp"
	"container/heap"
	"maps"
	"math"
	"slices"
)

// The buffer keeps events after they are complete, and each group lists those of its span: its tail. The newest always
// stay, for watchers that start a little in the past. Older ones stay while a watcher is on its way to them.

// recentBytes bounds the newest events that stay, however large the budget is. Up to twice as much gathers between
// trims, and encodings with previous versions triple that.
const recentBytes = 2 << 20

// lag notes that a watcher of the stream is not at the end of the tail.
func (s *Stream) lag() {
	if _, ok := s.hub.lagging[s]; !ok {
		s.hub.lagging[s] = s.hub.buffer.arrived
	}
}

// trimTail drops what nobody needs, and the oldest events if the rest does not fit. It looks at the lagging watchers
// only once for many events.
func (h *Hub) trimTail() {
	b := &h.buffer
	keptBytes, kept := min(h.cfg.Limits.BufferBytes/32, recentBytes), h.cfg.Limits.SearchedEvents/2
	if len(h.groups) == 0 {
		keptBytes, kept = 0, 0
	}
	grown := b.arrived-h.trimmedAt > int64(keptBytes/4)
	if (b.bytes > 2*keptBytes || b.n > 2*kept) && (grown || len(h.lagging) == 0) {
		h.trimmedAt = b.arrived
		h.trim(b.below(keptBytes, kept, h.needed()+1))
	}
	for h.buffered() > h.cfg.Limits.BufferBytes && b.n > 0 {
		base := b.below(b.bytes/4*3, b.n, math.MaxInt64)
		h.lose(gap{upTo: base - 1})
		h.trim(base)
	}
}

// needed returns the revision above which the buffer is needed. Whoever reads history needs all of it.
// It suspends the streams that have stopped.
func (h *Hub) needed() int64 {
	needed := h.view.fed()
	if len(h.tasks)+h.running > 0 {
		needed = 0
	}
	if len(h.lagging) == 0 {
		return needed // Sorting would allocate in every step of a node without watchers.
	}
	for _, s := range slices.SortedFunc(maps.Keys(h.lagging), func(a, b *Stream) int { return cmp.Compare(a.number, b.number) }) {
		arrived := h.buffer.arrived - h.lagging[s]
		stopped := h.stopped[s] || arrived > stoppedAfter*int64(h.cfg.Limits.StreamBytes)
		for _, w := range slices.Concat(s.ready, s.waiting) {
			if w.group != nil && !stopped {
				needed = min(needed, w.pos)
			}
			if w.group != nil && (stopped || arrived > int64(h.cfg.Limits.StreamBytes/2)) {
				h.setBehind(w, true)
			}
		}
		if stopped {
			s.suspend()
		}
	}
	return needed
}

// trim drops the events below a revision from the buffer and the tails.
func (h *Hub) trim(base int64) {
	if base <= h.buffer.base {
		return
	}
	h.buffer.trim(base)
	h.holding = slices.DeleteFunc(h.holding, func(g *group) bool {
		h.cutTail(g, base-1)
		g.holding = len(g.tail) > 0
		return !g.holding
	})
}

// cutTail drops a group's complete events up to a revision.
func (h *Hub) cutTail(g *group, upTo int64) {
	n := len(g.tail) - len(after(g.tail, upTo))
	if n == 0 {
		return
	}
	g.floor = max(g.floor, g.tail[n-1].revision)
	h.references -= n
	clear(g.tail[:n])
	if g.tail = g.tail[n:]; len(g.tail) == 0 {
		g.tail = nil
	}
}

// lose leaves the events of a gap to history, in the groups that have not had them.
func (h *Hub) lose(missing gap) {
	h.lost = max(h.lost, missing.upTo)
	for _, g := range h.groups {
		complete := h.complete(g)
		if complete >= missing.upTo || !missing.span.Overlaps(g.span()) {
			continue
		}
		g.oldest, g.floor = max(g.oldest, missing.upTo), max(g.floor, missing.upTo)
		h.cutTail(g, g.floor)
		for len(g.waiting) > 0 && g.waiting[0].revision <= g.floor {
			heap.Pop(&g.waiting)
			h.references--
		}
		h.rouse(g, complete, func(w *watcher) bool { return w.pos < g.floor })
		h.block(g)
	}
}

// extend makes a group hold the events after a position too, or at least those that are not complete, if the buffer has
// them and the search is short.
func (h *Hub) extend(g *group, pos int64) {
	complete, oldest := h.complete(g), max(g.oldest, h.buffer.base-1)
	if pos < oldest || !h.extendTo(g, pos) {
		h.extendTo(g, max(complete, oldest))
	}
}

// extendTo lowers a group's floor, and reports false if that would search too many events.
func (h *Hub) extendTo(g *group, floor int64) bool {
	if floor >= g.floor {
		return true
	}
	if !h.buffer.hasAtMost(h.cfg.Limits.SearchedEvents, floor+1, g.floor) {
		return false
	}
	var older []*event
	for events := range h.buffer.between(floor+1, g.floor) {
		for _, e := range events {
			if !g.concerns(e) {
				continue
			}
			if h.references++; e.revision <= h.complete(g) {
				older = append(older, e)
			} else {
				heap.Push(&g.waiting, e)
			}
		}
	}
	g.floor = floor
	if len(older) > 0 {
		h.setTail(g, append(older, g.tail...))
	}
	h.block(g)
	return true
}

func (h *Hub) setTail(g *group, tail []*event) {
	if g.tail = tail; !g.holding {
		g.holding, h.holding = true, append(h.holding, g)
	}
}
