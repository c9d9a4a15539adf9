package watch

import (
	"bytes"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// horizon says up to which revision the cuts have named every change of a span (R6). A partial cut
// speaks only for the ranges in the node's scope. The scope changes only with a whole cut, so a
// span's horizon never falls.
type horizon struct {
	// revision is the R of the newest cut, and whole that of the newest whole one.
	revision, whole int64
	// spans are the keys in the scope: in order, and not adjacent. The slice is immutable.
	spans []rangepb.Span
}

// of returns the horizon of [start, end).
func (h *horizon) of(start, end []byte) int64 {
	if h.whole == h.revision {
		return h.revision
	}
	i := sort.Search(len(h.spans), func(i int) bool { return endsAfter(h.spans[i].End, start) })
	if i < len(h.spans) && h.spans[i].Covers(rangepb.Span{Start: start, End: end}) {
		return h.revision
	}
	return h.whole
}

// scope is the frontier's record of the ranges that partial cuts speak for. Guarded by Frontier.mu.
type scope struct {
	// ranges are those that the sequencer has confirmed. The map is nil while all cuts are whole.
	ranges map[uint64]bool
	// lacking is set if a followed range may be outside the scope.
	lacking bool
	// demandChanges counts the changes of the set of followed ranges.
	demandChanges uint64
}

// rescopeLocked takes a whole cut that has changed the scope or the directory.
func (f *Frontier) rescopeLocked(c *placementpb.Cut) {
	s := &f.mu.scope
	if c.First || c.Scope != nil {
		s.ranges = nil
	}
	if c.Scope.GetPartial() {
		s.ranges = make(map[uint64]bool, len(c.Scope.Ranges))
		for _, id := range c.Scope.Ranges {
			s.ranges[id] = true
		}
	}
	var spans []rangepb.Span
	if s.lacking = false; s.ranges != nil {
		f.mu.tiles.tiles.Each(func(t *tile) {
			switch last := len(spans) - 1; {
			case !s.ranges[t.id]:
				s.lacking = s.lacking || f.mu.byID[t.id].unfollowed == nil
			case last >= 0 && bytes.Equal(spans[last].End, t.start):
				spans[last].End = t.end
			default:
				spans = append(spans, rangepb.Span{Start: t.start, End: t.end})
			}
		})
	}
	f.mu.horizon.spans = spans
}

// followedHorizonLocked returns the horizon of the followed ranges, which are the ones that bring events.
func (f *Frontier) followedHorizonLocked() int64 {
	if f.mu.scope.lacking {
		return f.mu.horizon.whole
	}
	return f.mu.horizon.revision
}

// DemandChanges returns a number that grows whenever Followed may have changed, and with each new
// subscription.
func (f *Frontier) DemandChanges() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.mu.scope.demandChanges
}

// Followed returns the ids of the ranges that are local or watched, ascending.
func (f *Frontier) Followed() (ids []uint64) {
	f.mu.RLock()
	for id, x := range f.mu.byID { // in any order: sorted below
		if x.unfollowed == nil {
			ids = append(ids, id)
		}
	}
	f.mu.RUnlock()
	slices.Sort(ids)
	return ids
}

// Outdated reports whether the newest cut says nothing about some keys of [start, end).
func (f *Frontier) Outdated(start, end []byte) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.mu.horizon.of(start, end) < f.mu.horizon.revision
}
