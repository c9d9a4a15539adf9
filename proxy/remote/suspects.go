package remote

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A suspect is a local replica that a reader has found unable to serve. The frontier does not
// show all of these: a split, a merge or a snapshot may be pending with every revision resolved.

// suspect reports that a reader waits for the local replica of a range.
func (p *places) suspect(rangeID uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, known := p.mu.suspects[rangeID]
	if x := p.mu.ranges[rangeID]; !known && x != nil && x.presence == here {
		p.mu.suspects[rangeID] = 0
	}
}

// serves reports whether the local replica can be read under a descriptor.
func (p *places) serves(d *rangepb.RangeDescriptor) bool {
	span := d.Span()
	return p.cfg.Local.Check([]rangepb.Piece{{RangeID: d.RangeId, Epoch: d.Epoch, Start: span.Start, End: span.End}}) == nil
}

// tickSuspects drops the suspects that serve again, and returns those that have not for patience
// ticks. A reader that still waits reports them again.
func (p *places) tickSuspects(patience int) (overdue []*rangepb.RangeDescriptor) {
	p.mu.Lock()
	ids := slices.Sorted(maps.Keys(p.mu.suspects))
	p.mu.Unlock()
	for _, id := range ids {
		d := p.Shared(id)
		cleared := d == nil || !p.IsHere(id) || p.serves(d)
		p.mu.Lock()
		switch p.mu.suspects[id]++; {
		case cleared:
			delete(p.mu.suspects, id)
		case p.mu.suspects[id] >= patience && len(overdue) < nudgesPerTick:
			delete(p.mu.suspects, id)
			overdue = append(overdue, d)
		}
		p.mu.Unlock()
	}
	return overdue
}
