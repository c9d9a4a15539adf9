package control

import (
	"math"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file lowers the size at which a range splits, for the sake of its snapshots.

const (
	// missedBytes replaces the default size for a range of which an absent member has missed one part in missedShare. The member is then
	// about to need a snapshot, whose size bounds the pause of the range if its quorum needs that member.
	// A range that has missed less is not split, because its new part would need a snapshot in place of a cheaper replay.
	missedBytes, missedShare = 512 << 20, 4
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

// sizeLimits returns a function that gives the size above which a range splits, from its current figures.
// setting is range-max-bytes, and replicas the target of each range.
func (s *snapshot) sizeLimits(setting int64, replicas int) func(*rangeState, rangeFigures) int64 {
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
	isDefault := s.records().Committed.GetHeader().GetSettings().GetRangeMaxBytes() == 0
	return func(x *rangeState, f rangeFigures) int64 {
		limit, snapshotSoon := setting, missedShare*f.missed > float64(f.bytes)
		if snapshotSoon && isDefault {
			limit = min(limit, missedBytes)
		}
		fits, absent := int64(math.MaxInt64), false
		for _, r := range x.Desc.Replicas {
			if bytes, stays := takes[r.NodeId]; stays {
				fits = min(fits, bytes)
			}
			absent = absent || down[r.NodeId]
		}
		if len(x.Desc.Replicas) < replicas { // any member may be the next to get it
			fits = tightest
		}
		if len(takes) < 2 || absent && !snapshotSoon { // nobody sends a snapshot, or a replay is cheaper
			return limit
		}
		return min(limit, max(fits, heldBytes/fittingRanges))
	}
}
