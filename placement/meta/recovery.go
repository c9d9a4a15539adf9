package meta

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// recover replaces adjacent ranges with their successor (R21). Their intents and decided entries go with them.
func (s *State) recover(e *entry, c *placementpb.Recovery) error {
	var lost []*Range
	var span rangepb.Span
	for i, id := range c.RangeIds {
		r := s.ranges[id]
		switch {
		case r == nil || r.Desc.Epoch >= c.Successor.GetEpoch():
			return e.invalid("recovery of r%d, which is unknown or not older than its successor", id)
		case i == 0:
			span = r.Desc.Span()
		case span.Meets(r.Desc.Span()):
			span.End = r.Desc.End
		default:
			return e.invalid("recovery of %v, which are not adjacent", c.RangeIds)
		}
		lost = append(lost, r)
	}
	next := c.Successor
	switch {
	case len(lost) == 0 || !bytes.Equal(next.Start, span.Start) || !bytes.Equal(next.End, span.End):
		return e.invalid("recovery of %v by %v, which has other keys", c.RangeIds, next)
	case next.RangeId < s.NextRangeID || len(next.Replicas) != 1:
		return e.invalid("recovery by %v: its id was used before, or it has not one replica", next)
	case c.Floor > s.Bound:
		return e.invalid("recovery at %d over the bound %d", c.Floor, s.Bound)
	}
	for _, r := range lost {
		s.retire(e, r)
	}
	s.ranges[next.RangeId] = &Range{Desc: next, Active: true}
	s.NextRangeID = next.RangeId + 1
	s.Recoveries = &placementpb.Recoveries{All: append(slices.Clip(s.Recoveries.GetAll()), c)}
	e.setHeader(&s.Header)
	e.setRange(s.ranges[next.RangeId])
	e.set(rowKey(recoveriesRow), s.Recoveries)
	return nil
}
