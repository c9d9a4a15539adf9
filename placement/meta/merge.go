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
	return slices.SortedFunc(maps.Values(s.directory.former), func(a, b *Range) int { return cmp.Compare(a.Desc.RangeId, b.Desc.RangeId) })
}

// merge extends a range over its right neighbour; its leader gets the entry (R11). The right
// range's decided entries go with it: all of its replicas have applied them.
func (d *directory) merge(e *entry, m *placementpb.Merge) error {
	left, right := d.ranges[m.Merged.GetRangeId()], d.ranges[m.Right.GetRangeId()]
	switch {
	case left == nil || right == nil || !left.Active:
		return e.invalid("merge of r%d and r%d: one is unknown, or the first is inactive", m.Merged.GetRangeId(), m.Right.GetRangeId())
	case left.Intent != nil || right.Intent != nil:
		return e.invalid("merge of r%d and r%d, whose replicas are changing", m.Merged.RangeId, m.Right.RangeId)
	case !proto.Equal(right.Desc, m.Right) || !m.Extends(left.Desc):
		return e.invalid("merge of %v and %v into %v", left.Desc, right.Desc, m)
	case m.Revision > d.header.Bound:
		return e.invalid("merge of r%d at %d over the bound %d", m.Merged.RangeId, m.Revision, d.header.Bound)
	}
	decided := m.Decided()
	decided.MetaIndex = e.index
	d.keepEnd(e, left)
	left.Desc, left.Decided = m.Merged, append(left.Decided, decided)
	e.setRange(left)
	e.setDecided(decided)

	id := right.Desc.RangeId
	delete(d.ranges, id)
	e.drop(rowKey(rangeRow, id))
	for _, entry := range right.Decided {
		e.drop(rowKey(decidedRow, id, entry.MetaIndex))
	}
	if d.leases.pairs[id] == 0 {
		dropEnds(e, right)
		return nil
	}
	d.former[id] = &Range{Desc: right.Desc, Ends: right.Ends}
	e.set(rowKey(formerRangeRow, id), right.Desc)
	return nil
}

// unnamed says that no lease pair names a range any more.
func (d *directory) unnamed(e *entry, id uint64) {
	if r := d.former[id]; r != nil {
		delete(d.former, id)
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
func (d *directory) loadFormerRange(desc *rangepb.RangeDescriptor) error {
	of := d.loading(desc.RangeId)
	if len(of.Decided) > 0 {
		return fmt.Errorf("former range r%d with %d decided entries", desc.RangeId, len(of.Decided))
	}
	delete(d.ranges, desc.RangeId)
	of.Desc, d.former[desc.RangeId] = desc, of
	return nil
}

func (d *directory) checkFormer() error {
	// In any order: it only decides which of several faults is named.
	for id := range d.former {
		if d.ranges[id] != nil || id >= d.header.NextRangeID || d.leases.pairs[id] == 0 {
			return corruptState("former range r%d is in the directory, was never in it, or has no lease", id)
		}
	}
	return nil
}
