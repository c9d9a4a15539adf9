package meta

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Range is one range in the meta state.
type Range struct {
	Desc *rangepb.RangeDescriptor
	// Active ranges may have grants; an inactive one has resolved all it ever
	// will below Mark, and has no decided entries (R10).
	Active bool
	// Mark is m of the range while it is inactive; without meaning else.
	Mark int64
	// Decided entries the range has not reported, in the order of the meta log.
	Decided []*placementpb.Decided
	// Ends are those that the range had before splits and merges gave it others, in
	// that order, as far as a pair of a lease may name the epoch.
	Ends []FormerEnd
	// Intent is the open change of its replicas, or nil.
	Intent *placementpb.ReplicaIntent
	// StartPinned overrides Desc.AutomaticStart: an operator has since asked for that boundary.
	StartPinned bool
}

// FormerEnd says that up to the epoch the range ended at End, empty for the end of the
// keyspace.
type FormerEnd struct {
	Epoch uint64
	End   []byte
}

// SpanAt returns the span that a range with these former ends and this descriptor had
// at the epoch. A range keeps its start.
func SpanAt(desc *rangepb.RangeDescriptor, ends []FormerEnd, epoch uint64) rangepb.Span {
	if i := sort.Search(len(ends), func(i int) bool { return ends[i].Epoch >= epoch }); i < len(ends) {
		return rangepb.Span{Start: desc.Start, End: ends[i].End}
	}
	return desc.Span()
}

// Len is the number of ranges.
func (s *State) Len() int { return len(s.ranges) }

// Range returns the range with the id, or nil. The caller must not modify it.
func (s *State) Range(id uint64) *Range { return s.ranges[id] }

// Ranges returns all ranges in the order of their spans. The caller must not
// modify them.
func (s *State) Ranges() []*Range {
	return slices.SortedFunc(maps.Values(s.ranges), func(a, b *Range) int { return bytes.Compare(a.Desc.Start, b.Desc.Start) })
}

// bootstrap takes the id, the members and the ranges of a new cluster. It is its first command.
func (s *State) bootstrap(e *entry, b *placementpb.Bootstrap) error {
	if wrong := checkNodes(b.Nodes); wrong != "" {
		return e.invalid("bootstrap with %s", wrong)
	}
	if s.ClusterID != 0 {
		return e.invalid("bootstrap of cluster %x, which is %x", b.ClusterId, s.ClusterID)
	}
	if b.ClusterId == 0 {
		return e.invalid("bootstrap without a cluster id")
	}
	if err := checkTiling(b.Ranges); err != nil {
		return e.invalid("%v", err)
	}
	ranges := make(map[uint64]*Range, len(b.Ranges))
	next := uint64(1)
	for _, desc := range b.Ranges {
		if desc.RangeId == 0 || ranges[desc.RangeId] != nil || desc.Epoch == 0 {
			return e.invalid("bootstrap with range id %d, epoch %d", desc.RangeId, desc.Epoch)
		}
		ranges[desc.RangeId] = &Range{Desc: desc, Mark: FirstRevision}
		next = max(next, desc.RangeId+1)
	}
	s.ClusterID, s.Bound, s.NextRangeID, s.ranges = b.ClusterId, FirstRevision, next, ranges
	e.setHeader(&s.Header)
	for _, desc := range b.Ranges {
		e.setRange(ranges[desc.RangeId])
	}
	s.members = &placementpb.NodeList{Nodes: b.Nodes}
	for _, n := range b.Nodes {
		e.setNode(n)
	}
	return nil
}

func (s *State) activate(e *entry, a *placementpb.Activate) error {
	for _, id := range a.RangeIds {
		if r := s.ranges[id]; r == nil || r.Active {
			return e.invalid("activation of r%d, which is unknown or active", id)
		}
	}
	for _, id := range a.RangeIds {
		r := s.ranges[id]
		r.Active = true
		e.setRange(r)
	}
	return nil
}

func (s *State) deactivate(e *entry, a *placementpb.DeactivateRange) error {
	r := s.ranges[a.RangeId]
	if r == nil || !r.Active || len(r.Decided) > 0 || r.Intent != nil || a.Mark > s.Bound {
		return e.invalid("deactivation of r%d at %d", a.RangeId, a.Mark)
	}
	r.Active, r.Mark = false, a.Mark
	e.setRange(r)
	return nil
}

// reported forgets decided entries that their ranges have in their logs.
func (s *State) reported(e *entry, first *placementpb.Reported) error {
	reports := append([]*placementpb.Reported{first}, first.More...)
	for _, report := range reports {
		r := s.ranges[report.RangeId]
		if r == nil {
			return e.invalid("report of r%d, which is unknown", report.RangeId)
		}
		if r.decidedAt(report.MetaIndex) < 0 {
			return e.invalid("report of r%d: no decided entry %d", report.RangeId, report.MetaIndex)
		}
	}
	for _, report := range reports {
		r := s.ranges[report.RangeId]
		if i := r.decidedAt(report.MetaIndex); i >= 0 {
			r.Decided = slices.Delete(r.Decided, i, i+1)
			e.drop(rowKey(decidedRow, report.RangeId, report.MetaIndex))
		}
	}
	return nil
}

// decidedAt returns the place of a meta entry in Decided, or -1.
func (r *Range) decidedAt(metaIndex uint64) int {
	return slices.IndexFunc(r.Decided, func(d *placementpb.Decided) bool { return d.MetaIndex == metaIndex })
}

// transaction decides a transaction over ranges (R7): an entry for each.
func (s *State) transaction(e *entry, t *placementpb.Transaction) error {
	if t.Revision > s.Bound {
		return e.invalid("transaction at %d over the bound %d", t.Revision, s.Bound)
	}
	for _, p := range t.Participants {
		r := s.ranges[p.RangeId]
		if r == nil || !r.Active || r.Desc.Epoch != p.Epoch {
			return e.invalid("transaction at %d: participant r%d epoch %d", t.Revision, p.RangeId, p.Epoch)
		}
		for _, lease := range p.Leases {
			if err := s.checkPair(e, leasePair(lease, p)); err != nil {
				return err
			}
		}
	}
	for i, lease := range t.Revokes {
		if s.leases[lease] == nil || slices.Contains(t.Revokes[:i], lease) {
			return e.invalid("transaction at %d revokes lease %x", t.Revision, uint64(lease))
		}
	}
	for _, p := range t.Participants {
		e.decide(s.ranges[p.RangeId], t.Decided(p))
		for _, lease := range p.Leases {
			s.addPair(e, leasePair(lease, p))
		}
	}
	for _, lease := range t.Revokes {
		s.revokeLease(e, lease)
	}
	return nil
}

func leasePair(lease int64, p *placementpb.Participant) *placementpb.MetaLeasePair {
	return &placementpb.MetaLeasePair{Lease: lease, RangeId: p.RangeId, Epoch: p.Epoch}
}

// split divides a range; its leader gets the entry (R11).
func (s *State) split(e *entry, sp *placementpb.Split) error {
	left, right := sp.Left, sp.Right
	if left == nil || right == nil {
		return e.invalid("split without descriptors")
	}
	r := s.ranges[left.RangeId]
	switch {
	case r == nil || !r.Active:
		return e.invalid("split of r%d, which is unknown or inactive", left.RangeId)
	case r.Intent != nil || r.Desc.IsJoint():
		return e.invalid("split of r%d, whose replicas are changing", left.RangeId)
	case left.Epoch != r.Desc.Epoch+1 || right.Epoch == 0:
		return e.invalid("split of r%d epoch %d into epochs %d and %d", left.RangeId, r.Desc.Epoch, left.Epoch, right.Epoch)
	case right.RangeId < s.NextRangeID:
		return e.invalid("split of r%d: id %d was used before", left.RangeId, right.RangeId)
	case !r.Desc.Span().Tiles(left.Span(), right.Span()):
		return e.invalid("split of r%d [%q, %q) at %q", left.RangeId, r.Desc.Start, r.Desc.End, left.End)
	case sp.Revision > s.Bound:
		return e.invalid("split of r%d at %d over the bound %d", left.RangeId, sp.Revision, s.Bound)
	}
	s.keepEnd(e, r)
	r.Desc = left
	half := &Range{Desc: right, Mark: sp.Revision}
	s.ranges[right.RangeId] = half
	s.NextRangeID = right.RangeId + 1
	e.setHeader(&s.Header)
	e.setRange(r)
	e.setRange(half)
	e.decide(r, sp.Decided())
	return nil
}

// pinBoundary keeps the planner from merging a range into its left neighbour.
func (s *State) pinBoundary(e *entry, p *placementpb.PinBoundary) error {
	r := s.ranges[p.RangeId]
	if r == nil {
		return e.invalid("pin of the start of r%d, which is unknown", p.RangeId)
	}
	r.StartPinned = true
	e.setRange(r)
	return nil
}

// keepEnd records the end of a range that is about to get another.
func (s *State) keepEnd(e *entry, r *Range) {
	if before := r.Desc; len(s.leases) > 0 {
		// Without leases there is no pair that names the epoch.
		r.Ends = append(r.Ends, FormerEnd{before.Epoch, before.End})
		e.set(rowKey(formerEndRow, before.RangeId, before.Epoch), &placementpb.MetaFormerEnd{
			RangeId: before.RangeId, Epoch: before.Epoch, End: before.End})
	}
}

// setRange stages the row of a range as it is now.
func (e *entry) setRange(r *Range) {
	e.set(rowKey(rangeRow, r.Desc.RangeId), &placementpb.MetaRange{Desc: r.Desc, Active: r.Active, Mark: r.Mark, Intent: r.Intent, StartPinned: r.StartPinned})
}

// decide gives a range its part of the entry.
func (e *entry) decide(r *Range, d *placementpb.Decided) {
	d.MetaIndex = e.index
	r.Decided = append(r.Decided, d)
	e.set(rowKey(decidedRow, d.RangeId, d.MetaIndex), d)
}

// loadRange runs after the range's decided entries and former ends are loaded.
func (s *State) loadRange(m *placementpb.MetaRange) error {
	if m.Desc == nil {
		return errors.New("a range without a descriptor")
	}
	of := s.loading(m.Desc.RangeId)
	of.Desc, of.Active, of.Mark, of.Intent, of.StartPinned = m.Desc, m.Active, m.Mark, m.Intent, m.StartPinned
	return nil
}

// loading returns a range of which some rows are loaded.
func (s *State) loading(id uint64) *Range {
	r := s.ranges[id]
	if r == nil {
		r = &Range{}
		s.ranges[id] = r
	}
	return r
}

// checkDirectory verifies the loaded ranges.
func (s *State) checkDirectory() error {
	var descriptors []*rangepb.RangeDescriptor
	// In any order: only which of several damages is named depends on it.
	for id, r := range s.ranges {
		switch {
		case r.Desc == nil:
			return corruptState("decided entry or former end of r%d, which has no row", id)
		case len(r.Ends) > 0 && r.Ends[len(r.Ends)-1].Epoch >= r.Desc.Epoch:
			return corruptState("r%d epoch %d has a former end of epoch %d", id, r.Desc.Epoch, r.Ends[len(r.Ends)-1].Epoch)
		case id >= s.NextRangeID:
			return corruptState("r%d, but ids end at %d", id, s.NextRangeID)
		case !r.Active && len(r.Decided) > 0:
			return corruptState("r%d is inactive and has %d decided entries", id, len(r.Decided))
		case r.Intent != nil && (!r.Active || r.Intent.Version != r.Desc.ReplicaSetVersion || r.Intent.Change == nil):
			return corruptState("r%d has the intent %v", id, r.Intent)
		case !r.Active && r.Mark > s.Bound:
			return corruptState("r%d: mark %d over the bound %d", id, r.Mark, s.Bound)
		}
		descriptors = append(descriptors, r.Desc)
	}
	slices.SortFunc(descriptors, func(a, b *rangepb.RangeDescriptor) int { return bytes.Compare(a.Start, b.Start) })
	if err := checkTiling(descriptors); err != nil {
		return corruptState("directory: %v", err)
	}
	return s.checkFormer()
}

// checkTiling says whether the descriptors, in this order, cover the whole
// keyspace without gap and overlap.
func checkTiling(ds []*rangepb.RangeDescriptor) error {
	if len(ds) == 0 {
		return fmt.Errorf("no ranges")
	}
	for i, d := range ds {
		last := i == len(ds)-1
		switch {
		case i == 0 && len(d.Start) > 0:
			return fmt.Errorf("r%d, the first range, starts at %q", d.RangeId, d.Start)
		case last && len(d.End) > 0:
			return fmt.Errorf("r%d, the last range, ends at %q", d.RangeId, d.End)
		case !last && (d.Span().IsEmpty() || !d.Span().Meets(ds[i+1].Span())):
			return fmt.Errorf("r%d [%q, %q) and r%d from %q", d.RangeId, d.Start, d.End, ds[i+1].RangeId, ds[i+1].Start)
		}
	}
	return nil
}
