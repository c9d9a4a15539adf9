package control

import (
	"math"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file limits the size of a range for the sake of its snapshots. Nothing else does, unless range-max-bytes is set.

const (
	// A range is cut into pieces once a member that is away has missed one part in missedShare of it, or of mostReplayed. The member is
	// then about to need a snapshot, whose size bounds the pause of the range if its quorum needs that member.
	// A range that has missed less is not split, because its new part would need a snapshot in place of a cheaper replay.
	missedShare, mostReplayed = 4, 4 << 30
	// fittingRanges bounds the splits for free disk space, which would otherwise cut a large and nearly full volume into
	// hundreds of thousands of ranges. A member gets at most twice as many on average.
	fittingRanges = 128
)

// snapshotRefused has a range split, because a replica's disk cannot take its snapshot.
func (d *Directory) snapshotRefused(rangeID uint64, to *rangepb.Replica) {
	x := d.table.get(rangeID)
	if x == nil { // the meta group
		return
	}
	f := d.table.measure(x)
	f.refusedAbove = d.view.stores[to.NodeId].usage().RefusedRangeBytes(!to.Learner)
	f.refusedUntil = d.view.now + streakGap
}

// refused reports whether a member has lately refused the range's snapshot, and a split would help.
func (f *rangeFigures) refused(now planner.Millis) bool {
	return now < f.refusedUntil && f.mostBytes > f.refusedAbove
}

// sizeLimits returns a function that gives planner.Range.MaxBytes, from a range's current figures.
func (s *snapshot) sizeLimits() func(*rangeState, rangeFigures) int64 {
	// takes has the size of range whose snapshots each member that stays can take, and tightest the least of them.
	takes, tightest, down := map[uint64]int64{}, int64(math.MaxInt64), map[uint64]bool{}
	for _, m := range s.members {
		down[m.NodeID] = m.Down
		if !m.Role.Leaving() {
			takes[m.NodeID] = s.stores[m.NodeID].usage().RangeBytes()
			tightest = min(tightest, takes[m.NodeID])
		}
	}
	var heldBytes int64 // by a member, on average
	for _, x := range s.ranges {
		heldBytes += x.figures.bytes * int64(len(x.Desc.Replicas)) / int64(max(len(s.members), 1))
	}
	return func(x *rangeState, f rangeFigures) int64 {
		fits, absent := int64(math.MaxInt64), false
		for _, r := range x.Desc.Replicas {
			if bytes, stays := takes[r.NodeId]; stays {
				fits = min(fits, bytes)
			}
			absent = absent || down[r.NodeId]
		}
		if len(x.Desc.Replicas) < s.layout.For(x.Desc).Replicas() { // any member may be the next to get it
			fits = tightest
		}
		snapshotSoon := missedShare*f.missed > float64(min(f.bytes, mostReplayed))
		switch limit := max(fits, heldBytes/fittingRanges); {
		case len(takes) < 2 || absent && !snapshotSoon: // nobody sends a snapshot, or a replay is cheaper
			return 0
		case absent:
			return min(limit, planner.PieceBytes)
		default:
			return limit
		}
	}
}
