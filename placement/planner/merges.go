package planner

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// With range-max-bytes, neighbours are merged below one part in mergeDivisor of it, so that the result is far from
// being split again. The limit for snapshots moves with the free space, so they stay below half of that.
const mergeDivisor = 4

// merge pairs neighbours from left to right, requested pairs first. It takes each pair one
// step further: a move that brings their replicas together, or the merge itself.
func (s *step) merge() {
	paired := make([]bool, len(s.Ranges))
	pairs := 0
	for _, requested := range []bool{true, false} {
		cause := Cause{rangepb.MoveReason_MOVE_REASON_BYTES, "nothing needs its neighbour apart from it"}
		if requested {
			cause = Cause{rangepb.MoveReason_MOVE_REASON_REQUESTED, "an operator asked for its merge"}
		}
		for i := 0; i+1 < len(s.Ranges) && (!s.paced || pairs < maxMerges); i++ {
			x := &s.Ranges[i]
			due := requested && x.MergeRequested || !requested && s.keepsApart(i) == nothing
			if due && !x.MergeDeferred && !paired[i] && !paired[i+1] && s.advanceMerge(i, cause) {
				paired[i], paired[i+1], s.free[i], s.free[i+1] = true, true, false, false
				pairs++
			}
		}
	}
}

// separator says in words what keeps a range apart from the next one.
type separator string

const nothing separator = ""

// keepsApart returns why a range is not merged with the next one. Neighbours with the same members merge whatever their
// size and load, since each range costs CPU. Others are brought together only if they are small and idle.
func (s *step) keepsApart(i int) separator {
	x, y := &s.Ranges[i], &s.Ranges[i+1]
	bytes, idle := x.Bytes+y.Bytes, min(x.Calm, y.Calm) >= s.MergeAfter
	exceeds := func(limit int64) bool { return limit > 0 && bytes >= limit/2 }
	switch {
	case !y.hasAutomaticStart():
		return "an operator has split them"
	case s.layout.IsRuleBoundary(y.Desc.Start):
		return "the prefix of a rule begins or ends between them"
	case s.Paused:
		return "the planner is off"
	case s.MergeAfter == 0:
		return "merge-after is off"
	case !x.Measured || !y.Measured:
		return "their sizes are being measured"
	case x.Pinned || y.Pinned:
		return "an operator has placed one of them in the last ten minutes"
	case s.goals[i] != nil || s.goals[i+1] != nil:
		return "one of them is to move"
	case bytes > PieceBytes && (s.repairIsNear(x) || s.repairIsNear(y)):
		return "a failed member is about to be rebuilt from them"
	case exceeds(x.MaxBytes) || exceeds(y.MaxBytes):
		return "together they would be too large for a snapshot to a member that is behind or short of space"
	case s.MaxBytes > 0 && bytes >= s.MaxBytes/mergeDivisor:
		return "together they have more than a quarter of range-max-bytes"
	case idle && (s.MaxBytes > 0 || float64(bytes) < s.leastBytesGap()):
		return nothing
	case s.MaxBytes > 0 || y.Divided && !idle:
		return "they have not been idle for merge-after"
	case Distance(x.Desc, y.Desc) > 0:
		return "they are on different nodes"
	case s.measureOf(i) != s.measureOf(i+1) || s.isBeingDivided(i) || s.isBeingDivided(i+1):
		return "one of them is hot, and is placed by its load"
	}
	return nothing
}

func (r *Range) hasAutomaticStart() bool { return r.Desc.AutomaticStart && !r.StartPinned }

// isBeingDivided reports whether a range is to be split for its load, or has just been.
func (s *step) isBeingDivided(i int) bool {
	r := &s.Ranges[i]
	return r.Overloaded || s.heat.needsLeaders(r) || s.needsTrim(i) || r.Fresh && s.heat.busy
}

// advanceMerge reports whether the range and the next are on their way to a merge.
func (s *step) advanceMerge(i int, cause Cause) bool {
	x, y := &s.Ranges[i], &s.Ranges[i+1]
	if !s.free[i] || !s.free[i+1] {
		// A pair that waits for a dead node must not keep the others waiting.
		_, toX := x.PendingMove()
		_, toY := y.PendingMove()
		return (x.Merging || y.Merging || toX != 0 || toY != 0) && s.layout.AllHeard(x.Desc) && s.layout.AllHeard(y.Desc)
	}
	if s.layout.IsRuleBoundary(y.Desc.Start) { // The rule is younger than the request.
		return false
	}
	if Distance(x.Desc, y.Desc) == 0 {
		s.actions = append(s.actions, Action{Kind: placementpb.PlacementJob_KIND_MERGE, Range: i, Order: Order{Cause: cause}})
		return true
	}
	// The smaller range moves, or the other if that is not safe.
	ways := [][2]int{{i + 1, i}, {i, i + 1}}
	if x.Bytes < y.Bytes {
		slices.Reverse(ways)
	}
	for _, way := range ways {
		mover, host := &s.Ranges[way[0]], &s.Ranges[way[1]]
		if !s.layout.CanJoin(&mover.Group, host.Desc) {
			continue
		}
		from, to := s.moveTowards(mover, nodesOf(host.Desc))
		if to != nil && !s.repairing && s.canReceive(to) {
			s.move(way[0], from, to, Cause{rangepb.MoveReason_MOVE_REASON_MERGE, fmt.Sprintf("it is to merge with range %d", host.Desc.RangeId)})
		}
		return to != nil
	}
	return false
}

// CanJoin reports whether the nodes of host can all take a replica of g, which then survives as much as now.
func (l Layout) CanJoin(g *Group, host *rangepb.RangeDescriptor) bool {
	for _, r := range host.Replicas {
		if m := l.member(r.NodeId); g.Desc.ReplicaOn(r.NodeId) == nil && (m == nil || !m.accepts() || m.Room < g.Bytes) {
			return false
		}
	}
	return !l.Survival(&Group{Desc: host}).Below(l.Survival(g))
}

func nodesOf(d *rangepb.RangeDescriptor) (nodes []uint64) {
	for _, r := range d.Replicas {
		nodes = append(nodes, r.NodeId)
	}
	return nodes
}

// Distance returns how many moves bring the replicas of two ranges together.
func Distance(x, y *rangepb.RangeDescriptor) (moves int) {
	for _, r := range y.Replicas {
		moves += count(x.ReplicaOn(r.NodeId) == nil)
	}
	return moves
}
