package host

import "github.com/hawser-kv/hawser/proto/rangepb"

// splitTimeouts is for how many election timeouts a split is expected while nothing brings it nearer.
const splitTimeouts = 2

// awaitedSplit decides whether a replica that has not begun here waits for its split. If it rejects an append
// instead, its leader sends a snapshot of data that this node may have.
type awaitedSplit struct {
	h       *Host
	rangeID uint64
	// holder is the local replica that still has the range's first key, or nil. It has been at resolved for stalledTicks.
	holder       *rangepb.RangeDescriptor
	resolved     int64
	stalledTicks int
}

// isExpected reports whether an append should wait for the split. It wakes the holder, whose range may be quiesced.
func (a *awaitedSplit) isExpected() bool {
	var d *rangepb.RangeDescriptor
	if dir := a.h.Eraser.cfg.Directory(); dir != nil {
		d = dir.ByID(a.rangeID)
	}
	if d != nil {
		holder := a.holderOf(d)
		if holder == nil {
			return a.h.Readers.Known(a.rangeID) != nil // The holder has just applied the split.
		}
		if a.h.Snapshots.isReceiving(holder.RangeId) {
			return false
		}
		a.follow(holder)
	}
	return a.stalledTicks < splitTimeouts*a.h.overtaking.electionTicks()
}

// holderOf returns the local replica that has the first key of a range at an earlier epoch, or nil.
func (a *awaitedSplit) holderOf(d *rangepb.RangeDescriptor) *rangepb.RangeDescriptor {
	holds := func(x *rangepb.RangeDescriptor) bool {
		return x != nil && x.Epoch < d.Epoch && x.Span().Contains(d.Start)
	}
	if last := a.h.Readers.Known(a.holder.GetRangeId()); holds(last) {
		return last
	}
	for id, span := range a.h.Readers.Spans() { // in any order: they are disjoint
		if span.Contains(d.Start) {
			if x := a.h.Readers.Known(id); holds(x) {
				return x
			}
		}
	}
	return nil
}

// follow notes the progress of the holder, and nudges a new one.
func (a *awaitedSplit) follow(holder *rangepb.RangeDescriptor) {
	resolved, _ := a.h.Readers.Resolved(holder.RangeId)
	isNew := holder.RangeId != a.holder.GetRangeId()
	if isNew {
		a.h.Eraser.cfg.Nudge(holder.RangeId)
	}
	if isNew || holder.Epoch != a.holder.Epoch || resolved != a.resolved {
		a.stalledTicks = 0
	}
	a.holder, a.resolved = holder, resolved
}
