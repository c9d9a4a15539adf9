package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// mergeDivisor: neighbours are merged below this fraction of the split size, so that the
// result is far from being split again.
const mergeDivisor = 4

// merge pairs neighbours from left to right, requested pairs first. It takes each pair one
// step further: a move that brings their replicas together, or the merge itself.
func (s *step) merge() {
	paired := make([]bool, len(s.Ranges))
	pairs := 0
	for _, reason := range []rangepb.MoveReason{rangepb.MoveReason_MOVE_REASON_REQUESTED, rangepb.MoveReason_MOVE_REASON_BYTES} {
		for i := 0; i+1 < len(s.Ranges) && (!s.paced || pairs < maxMerges); i++ {
			x, y := &s.Ranges[i], &s.Ranges[i+1]
			due := x.MergeRequested
			if reason != rangepb.MoveReason_MOVE_REASON_REQUESTED {
				due = s.mergeDue(x, y)
			}
			if due && !x.MergeDeferred && !paired[i] && !paired[i+1] && s.advanceMerge(i, reason) {
				paired[i], paired[i+1], s.free[i], s.free[i+1] = true, true, false, false
				pairs++
			}
		}
	}
}

// mergeDue reports whether two neighbours are small and calm, and would not be hot together. The halves
// of a split that has not paid need only fit into one range, unless a link or a disk needs them apart.
func (s *step) mergeDue(x, y *Range) bool {
	if s.Paused || s.MergeAfter == 0 || !y.Desc.AutomaticStart || y.StartPinned || !x.Measured || !y.Measured || x.Pinned || y.Pinned {
		return false
	}
	undone := s.Trial.undoes(y)
	onlyCPU := s.heat.cpuBound || len(s.heat.strained) == 0
	if s.heat.busy && x.Load+y.Load > s.heat.limit/2 && !(undone && onlyCPU) {
		return false
	}
	limit := min(s.maxBytes(x), s.maxBytes(y))
	if undone {
		return x.Bytes+y.Bytes < limit
	}
	return x.Bytes+y.Bytes < limit/mergeDivisor && min(x.Calm, y.Calm) >= s.MergeAfter
}

// advanceMerge reports whether the range and the next are on their way to a merge.
func (s *step) advanceMerge(i int, reason rangepb.MoveReason) bool {
	x, y := &s.Ranges[i], &s.Ranges[i+1]
	if !s.free[i] || !s.free[i+1] {
		// A pair that waits for a dead node must not keep the others waiting.
		_, toX := x.PendingMove()
		_, toY := y.PendingMove()
		return (x.Merging || y.Merging || toX != 0 || toY != 0) && s.layout.AllHeard(x.Desc) && s.layout.AllHeard(y.Desc)
	}
	if Distance(x.Desc, y.Desc) == 0 {
		s.actions = append(s.actions, Action{Kind: placementpb.PlacementJob_KIND_MERGE, Range: i, Order: Order{Reason: reason}})
		return true
	}
	// The smaller range moves, or the other if there is no room for it.
	ways := [][2]int{{i + 1, i}, {i, i + 1}}
	if x.Bytes < y.Bytes {
		slices.Reverse(ways)
	}
	for _, way := range ways {
		mover, host := &s.Ranges[way[0]], &s.Ranges[way[1]]
		if s.layout.CanJoin(&mover.Group, host.Desc) {
			if to := s.layout.lacking(mover.Desc, host.Desc)[0]; !s.repairing && s.canReceive(to) {
				s.move(way[0], s.layout.lacking(host.Desc, mover.Desc)[0], to, rangepb.MoveReason_MOVE_REASON_MERGE)
			}
			return true
		}
	}
	return false
}

// CanJoin reports whether the nodes of host can all take a replica of g, if they have none.
func (l Layout) CanJoin(g *Group, host *rangepb.RangeDescriptor) bool {
	return !slices.ContainsFunc(l.lacking(g.Desc, host), func(m *Member) bool { return m == nil || !m.accepts() || m.Room < g.Bytes })
}

// lacking returns the members that hold other but not d.
func (l Layout) lacking(d, other *rangepb.RangeDescriptor) (members []*Member) {
	for _, r := range other.Replicas {
		if d.ReplicaOn(r.NodeId) == nil {
			members = append(members, l.member(r.NodeId))
		}
	}
	return members
}

// Distance returns how many moves bring the replicas of two ranges together.
func Distance(x, y *rangepb.RangeDescriptor) (moves int) {
	for _, r := range y.Replicas {
		moves += count(x.ReplicaOn(r.NodeId) == nil)
	}
	return moves
}
