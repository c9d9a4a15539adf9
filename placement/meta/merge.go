package meta

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// FormerRanges returns the ranges that were merged away and that lease pairs still name, by id. They are kept
// so that a merge rewrites no pairs. Only Desc and Ends are set. The caller must not modify them.
func (s *State) FormerRanges() []*Range {
	return slices.SortedFunc(maps.Values(s.former), func(a, b *Range) int { return cmp.Compare(a.Desc.RangeId, b.Desc.RangeId) })
}

// merge extends a range over its right neighbour; its leader gets the entry (R11). The right
// range's decided entries go with it: all of its replicas have applied them.
func (s *State) merge(e *entry, m *placementpb.Merge) error {
	left, right := s.ranges[m.Merged.GetRangeId()], s.ranges[m.Right.GetRangeId()]
	switch {
	case left == nil || right == nil || !left.Active:
		return e.invalid("merge of r%d and r%d: one is unknown, or the first is inactive", m.Merged.GetRangeId(), m.Right.GetRangeId())
	case left.Intent != nil || right.Intent != nil || left.Desc.IsJoint() || right.Desc.IsJoint():
		return e.invalid("merge of r%d and r%d, whose replicas are changing", m.Merged.RangeId, m.Right.RangeId)
	case !proto.Equal(right.Desc, m.Right) || !m.Extends(left.Desc):
		return e.invalid("merge of %v and %v into %v", left.Desc, right.Desc, m)
	case m.Revision > s.Bound:
		return e.invalid("merge of r%d at %d over the bound %d", m.Merged.RangeId, m.Revision, s.Bound)
	}
	s.keepEnd(e, left)
	left.Desc = m.Merged
	e.setRange(left)
	e.decide(left, m.Decided())

	s.retire(e, right)
	return nil
}

// retire takes a range out of the directory for good. It stays a former range while lease pairs name it.
func (s *State) retire(e *entry, r *Range) {
	id := r.Desc.RangeId
	delete(s.ranges, id)
	e.drop(rowKey(rangeRow, id))
	for _, entry := range r.Decided {
		e.drop(rowKey(decidedRow, id, entry.MetaIndex))
	}
	if s.pairs[id] == 0 {
		dropEnds(e, r)
		return
	}
	s.former[id] = &Range{Desc: r.Desc, Ends: r.Ends}
	e.set(rowKey(formerRangeRow, id), r.Desc)
}

// unnamed says that no lease pair names a range any more.
func (s *State) unnamed(e *entry, id uint64) {
	if r := s.former[id]; r != nil {
		delete(s.former, id)
		e.drop(rowKey(formerRangeRow, id))
		dropEnds(e, r)
	}
}

func dropEnds(e *entry, r *Range) {
	for _, end := range r.Ends {
		e.drop(rowKey(formerEndRow, r.Desc.RangeId, end.Epoch))
	}
}

// loadFormerRange runs after the range's former ends are loaded.
func (s *State) loadFormerRange(desc *rangepb.RangeDescriptor) error {
	of := s.loading(desc.RangeId)
	if len(of.Decided) > 0 {
		return fmt.Errorf("former range r%d with %d decided entries", desc.RangeId, len(of.Decided))
	}
	delete(s.ranges, desc.RangeId)
	of.Desc, s.former[desc.RangeId] = desc, of
	return nil
}

func (s *State) checkFormer() error {
	// In any order: it only decides which of several faults is named.
	for id := range s.former {
		if s.ranges[id] != nil || id >= s.NextRangeID || s.pairs[id] == 0 {
			return corruptState("former range r%d is in the directory, was never in it, or has no lease", id)
		}
	}
	return nil
}
