package control

import (
	"math"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file limits the size of a range for the sake of its snapshots. Nothing else does, unless range-max-bytes is set.

// fittingRanges bounds the splits for free disk space, which would otherwise cut a large and nearly full volume into
// hundreds of thousands of ranges. A member gets at most twice as many on average.
const fittingRanges = 128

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

// limitSizes returns a function that sets MaxBytes, BuriesSplits and Outgrown of a range, from its current figures.
func (s *snapshot) limitSizes() func(*planner.Range, rangeFigures) {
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
	return func(r *planner.Range, f rangeFigures) {
		fits, absent := int64(math.MaxInt64), false
		for _, replica := range r.Desc.Replicas {
			if bytes, stays := takes[replica.NodeId]; stays {
				fits = min(fits, bytes)
			}
			absent = absent || down[replica.NodeId]
		}
		if len(r.Desc.Replicas) < s.layout.For(r.Desc).Replicas() { // any member may be the next to get it
			fits = tightest
		}
		limit, lags := max(fits, heldBytes/fittingRanges), absent || f.lag.isBehind(s.now)
		switch {
		case len(takes) < 2: // nobody sends a snapshot
		case lags && (f.outrunsAVoter() || f.snapshotIsNear()):
			r.MaxBytes = min(limit, planner.PieceBytes)
			r.BuriesSplits = f.buriesSplits()
			r.Outgrown = f.isOutgrown()
		case !absent: // An absent member replays the log, whatever its space.
			r.MaxBytes = limit
		}
	}
}
