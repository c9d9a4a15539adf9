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

// directory is the part with the ranges: descriptors, which are active, marks,
// and decided entries.
//
// The spans tile the keyspace once the cluster is bootstrapped, all ids are
// below the next one, and an inactive range has no decided entries and a mark at
// or below the bound.
type directory struct {
	header *Header
	ranges map[uint64]*Range
	// former are the ranges that were merged away, while lease pairs name them.
	former map[uint64]*Range
	// leases end with transactions, which also say where they are used.
	leases *leases
}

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
func (s *State) Len() int { return len(s.directory.ranges) }

// Range returns the range with the id, or nil. The caller must not modify it.
func (s *State) Range(id uint64) *Range { return s.directory.ranges[id] }

// Ranges returns all ranges in the order of their spans. The caller must not
// modify them.
func (s *State) Ranges() []*Range { return s.directory.sorted() }

func (d *directory) sorted() []*Range {
	return slices.SortedFunc(maps.Values(d.ranges), func(a, b *Range) int { return bytes.Compare(a.Desc.Start, b.Desc.Start) })
}

// bootstrap takes the id and the ranges of a new cluster.
func (d *directory) bootstrap(e *entry, b *placementpb.Bootstrap) error {
	if d.header.ClusterID != 0 {
		return e.invalid("bootstrap of cluster %x, which is %x", b.ClusterId, d.header.ClusterID)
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
	d.header.ClusterID, d.header.Bound, d.header.NextRangeID, d.ranges = b.ClusterId, FirstRevision, next, ranges
	e.setHeader(d.header)
	for _, desc := range b.Ranges {
		e.setRange(ranges[desc.RangeId])
	}
	return nil
}

func (d *directory) activate(e *entry, a *placementpb.Activate) error {
	for _, id := range a.RangeIds {
		if r := d.ranges[id]; r == nil || r.Active {
			return e.invalid("activation of r%d, which is unknown or active", id)
		}
	}
	for _, id := range a.RangeIds {
		r := d.ranges[id]
		r.Active = true
		e.setRange(r)
	}
	return nil
}

func (d *directory) deactivate(e *entry, a *placementpb.DeactivateRange) error {
	r := d.ranges[a.RangeId]
	if r == nil || !r.Active || len(r.Decided) > 0 || r.Intent != nil || a.Mark > d.header.Bound {
		return e.invalid("deactivation of r%d at %d", a.RangeId, a.Mark)
	}
	r.Active, r.Mark = false, a.Mark
	e.setRange(r)
	return nil
}

// reported forgets decided entries that their ranges have in their logs.
func (d *directory) reported(e *entry, first *placementpb.Reported) error {
	reports := append([]*placementpb.Reported{first}, first.More...)
	for _, report := range reports {
		r := d.ranges[report.RangeId]
		if r == nil {
			return e.invalid("report of r%d, which is unknown", report.RangeId)
		}
		if r.decidedAt(report.MetaIndex) < 0 {
			return e.invalid("report of r%d: no decided entry %d", report.RangeId, report.MetaIndex)
		}
	}
	for _, report := range reports {
		r := d.ranges[report.RangeId]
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
func (d *directory) transaction(e *entry, t *placementpb.Transaction) error {
	if t.Revision > d.header.Bound {
		return e.invalid("transaction at %d over the bound %d", t.Revision, d.header.Bound)
	}
	for _, p := range t.Participants {
		r := d.ranges[p.RangeId]
		if r == nil || !r.Active || r.Desc.Epoch != p.Epoch {
			return e.invalid("transaction at %d: participant r%d epoch %d", t.Revision, p.RangeId, p.Epoch)
		}
		for _, lease := range p.Leases {
			if err := d.leases.checkPair(e, leasePair(lease, p)); err != nil {
				return err
			}
		}
	}
	for i, lease := range t.Revokes {
		if d.leases.all[lease] == nil || slices.Contains(t.Revokes[:i], lease) {
			return e.invalid("transaction at %d revokes lease %x", t.Revision, uint64(lease))
		}
	}
	for _, p := range t.Participants {
		entry := t.Decided(p)
		entry.MetaIndex = e.index
		r := d.ranges[p.RangeId]
		r.Decided = append(r.Decided, entry)
		e.setDecided(entry)
		for _, lease := range p.Leases {
			d.leases.add(e, leasePair(lease, p))
		}
	}
	for _, lease := range t.Revokes {
		d.leases.revoke(e, lease)
	}
	return nil
}

func leasePair(lease int64, p *placementpb.Participant) *placementpb.MetaLeasePair {
	return &placementpb.MetaLeasePair{Lease: lease, RangeId: p.RangeId, Epoch: p.Epoch}
}

// split divides a range; its leader gets the entry (R11).
func (d *directory) split(e *entry, sp *placementpb.Split) error {
	left, right := sp.Left, sp.Right
	if left == nil || right == nil {
		return e.invalid("split without descriptors")
	}
	r := d.ranges[left.RangeId]
	switch {
	case r == nil || !r.Active:
		return e.invalid("split of r%d, which is unknown or inactive", left.RangeId)
	case r.Intent != nil:
		return e.invalid("split of r%d, whose replicas are changing", left.RangeId)
	case left.Epoch != r.Desc.Epoch+1 || right.Epoch == 0:
		return e.invalid("split of r%d epoch %d into epochs %d and %d", left.RangeId, r.Desc.Epoch, left.Epoch, right.Epoch)
	case right.RangeId < d.header.NextRangeID:
		return e.invalid("split of r%d: id %d was used before", left.RangeId, right.RangeId)
	case !r.Desc.Span().Tiles(left.Span(), right.Span()):
		return e.invalid("split of r%d [%q, %q) at %q", left.RangeId, r.Desc.Start, r.Desc.End, left.End)
	case sp.Revision > d.header.Bound:
		return e.invalid("split of r%d at %d over the bound %d", left.RangeId, sp.Revision, d.header.Bound)
	}
	entry := sp.Decided()
	entry.MetaIndex = e.index
	d.keepEnd(e, r)
	r.Desc = left
	r.Decided = append(r.Decided, entry)
	half := &Range{Desc: right, Mark: sp.Revision}
	d.ranges[right.RangeId] = half
	d.header.NextRangeID = right.RangeId + 1
	e.setHeader(d.header)
	e.setRange(r)
	e.setRange(half)
	e.setDecided(entry)
	return nil
}

// pinBoundary keeps the planner from merging a range into its left neighbour.
func (d *directory) pinBoundary(e *entry, p *placementpb.PinBoundary) error {
	r := d.ranges[p.RangeId]
	if r == nil {
		return e.invalid("pin of the start of r%d, which is unknown", p.RangeId)
	}
	r.StartPinned = true
	e.setRange(r)
	return nil
}

// keepEnd records the end of a range that is about to get another.
func (d *directory) keepEnd(e *entry, r *Range) {
	if before := r.Desc; len(d.leases.all) > 0 {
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

func (e *entry) setDecided(d *placementpb.Decided) {
	e.set(rowKey(decidedRow, d.RangeId, d.MetaIndex), d)
}

// loadRange runs after the range's decided entries and former ends are loaded.
func (d *directory) loadRange(m *placementpb.MetaRange) error {
	if m.Desc == nil {
		return errors.New("a range without a descriptor")
	}
	of := d.loading(m.Desc.RangeId)
	of.Desc, of.Active, of.Mark, of.Intent, of.StartPinned = m.Desc, m.Active, m.Mark, m.Intent, m.StartPinned
	return nil
}

// loading returns a range of which some rows are loaded.
func (d *directory) loading(id uint64) *Range {
	r := d.ranges[id]
	if r == nil {
		r = &Range{}
		d.ranges[id] = r
	}
	return r
}

func (d *directory) check() error {
	// In any order: only which of several damages is named depends on it.
	for id, r := range d.ranges {
		switch {
		case r.Desc == nil:
			return corruptState("decided entry or former end of r%d, which has no row", id)
		case len(r.Ends) > 0 && r.Ends[len(r.Ends)-1].Epoch >= r.Desc.Epoch:
			return corruptState("r%d epoch %d has a former end of epoch %d", id, r.Desc.Epoch, r.Ends[len(r.Ends)-1].Epoch)
		case id >= d.header.NextRangeID:
			return corruptState("r%d, but ids end at %d", id, d.header.NextRangeID)
		case !r.Active && len(r.Decided) > 0:
			return corruptState("r%d is inactive and has %d decided entries", id, len(r.Decided))
		case r.Intent != nil && (!r.Active || r.Intent.Version != r.Desc.ReplicaSetVersion || r.Intent.Change == nil):
			return corruptState("r%d has the intent %v", id, r.Intent)
		case !r.Active && r.Mark > d.header.Bound:
			return corruptState("r%d: mark %d over the bound %d", id, r.Mark, d.header.Bound)
		}
	}
	if err := checkTiling(descriptors(d.sorted())); err != nil {
		return corruptState("directory: %v", err)
	}
	return d.checkFormer()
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

func descriptors(rs []*Range) []*rangepb.RangeDescriptor {
	ds := make([]*rangepb.RangeDescriptor, len(rs))
	for i, r := range rs {
		ds[i] = r.Desc
	}
	return ds
}
