package remote

import (
	"maps"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// suspects are the local replicas that a reader has found unable to serve. The frontier does not
// show all of these: a split, a merge or a snapshot may be pending with every revision resolved.
type suspects struct {
	mu sync.Mutex
	// waited has the ticks since each range was first reported.
	waited map[uint64]int
}

// suspect reports that a reader waits for the local replica of a range.
func (r *Ranges) suspect(rangeID uint64) {
	if r.Shared(rangeID) == nil || !r.IsHere(rangeID) {
		return
	}
	s := &r.suspects
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waited == nil {
		s.waited = make(map[uint64]int)
	}
	if _, known := s.waited[rangeID]; !known {
		s.waited[rangeID] = 0
	}
}

// serves reports whether the local replica can be read under a descriptor.
func (p *places) serves(d *rangepb.RangeDescriptor) bool {
	span := d.Span()
	return p.cfg.Local.Check([]rangepb.Piece{{RangeID: d.RangeId, Epoch: d.Epoch, Start: span.Start, End: span.End}}) == nil
}

// tickSuspects drops the suspects that serve again, and returns those that have not for patience
// ticks. A reader that still waits reports them again.
func (r *Ranges) tickSuspects(patience int) (overdue []*rangepb.RangeDescriptor) {
	s := &r.suspects
	s.mu.Lock()
	ids := slices.Sorted(maps.Keys(s.waited))
	s.mu.Unlock()
	for _, id := range ids {
		d := r.Shared(id)
		cleared := d == nil || !r.IsHere(id) || r.serves(d)
		s.mu.Lock()
		switch s.waited[id]++; {
		case cleared:
			delete(s.waited, id)
		case s.waited[id] >= patience && len(overdue) < nudgesPerTick:
			delete(s.waited, id)
			overdue = append(overdue, d)
		}
		s.mu.Unlock()
	}
	return overdue
}
