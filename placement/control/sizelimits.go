package control

import (
	"math"

	"github.com/hawser-kv/hawser/internal/capacity"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file lowers the size at which a range splits to what its members' disks can take as a snapshot.

// snapshotRefusal is a member's report that a range's snapshot does not fit on its disk.
type snapshotRefusal struct {
	// limit is the size that would fit. It holds before the time until.
	limit int64
	until planner.Millis
}

// snapshotRefused has a range split, because a replica's disk cannot take its snapshot.
func (d *Directory) snapshotRefused(rangeID uint64, to *rangepb.Replica) {
	x := d.table.get(rangeID)
	if x == nil { // the meta group
		return
	}
	limit := d.view.stores[to.NodeId].usage().RefusedRangeBytes(!to.Learner)
	d.table.measure(x).refusal = snapshotRefusal{limit: limit, until: d.view.now + streakGap}
}

// refused reports whether a member has lately refused the range's snapshot, and a split would help.
func (f *rangeFigures) refused(now planner.Millis) bool {
	return now < f.refusal.until && f.mostBytes > f.refusal.limit
}

// sizeLimits gives each range of a snapshot its limit.
type sizeLimits struct {
	s *snapshot
	// setting is range-max-bytes, and replicas the target of each range.
	setting  int64
	replicas int
	// fits has capacity.SpaceUsage.RangeBytes of each member that stays, and tightest the least of them.
	fits     map[uint64]int64
	tightest int64
	down     map[uint64]bool
	// heldBytes is the mean size of a member's replicas together.
	heldBytes int64
}

func newSizeLimits(s *snapshot, setting int64, replicas int) sizeLimits {
	l := sizeLimits{s: s, setting: setting, replicas: replicas, fits: map[uint64]int64{}, tightest: math.MaxInt64, down: map[uint64]bool{}}
	for _, m := range s.members {
		l.down[m.NodeID] = m.Down
		if !m.Role.Leaving() {
			l.fits[m.NodeID] = s.stores[m.NodeID].usage().RangeBytes()
			l.tightest = min(l.tightest, l.fits[m.NodeID])
		}
	}
	for _, x := range s.ranges {
		l.heldBytes += x.figures.bytes * int64(len(x.Desc.Replicas)) / int64(max(len(s.members), 1))
	}
	return l
}

// of returns the size above which a range splits. f are its current figures.
func (l sizeLimits) of(x *rangeState, f rangeFigures) int64 {
	limit := capacity.RangeSizeLimit(l.s.records().Committed, l.setting, f.bytes, f.missed)
	if len(l.fits) < 2 { // nobody sends a snapshot
		return limit
	}
	fits, absent := int64(math.MaxInt64), false
	for _, r := range x.Desc.Replicas {
		if bytes, stays := l.fits[r.NodeId]; stays {
			fits = min(fits, bytes)
		}
		absent = absent || l.down[r.NodeId]
	}
	if len(x.Desc.Replicas) < l.replicas { // any member may be the next to get it
		fits = l.tightest
	}
	if !absent || capacity.NeedsSnapshotSoon(f.bytes, f.missed) {
		limit = min(limit, capacity.FittingRangeSize(fits, l.heldBytes))
	}
	return limit
}
