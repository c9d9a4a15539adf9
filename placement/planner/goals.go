package planner

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// With copysets, a range may have to move several replicas, and a member may have to take bytes
// before it gives others away. Single moves then do not each improve the cluster. So a search
// (regroup.go) gives ranges goals, and the next search waits until all are reached or given up.
// A saturated cluster cannot wait for its slowest copy. It searches on, from where the goals will lead.

// KindGoal is the kind of an Action that the caller must pass to the next plan, as Range.Goal. A
// plan lists every goal that still holds. Forgetting goals is safe, and may waste moves.
const KindGoal placementpb.PlacementJob_Kind = -2

// Goal is where a range is to be. It is immutable.
type Goal struct {
	nodes  []uint64
	reason rangepb.MoveReason
	// takers is how many members the search could give ranges to.
	takers int
}

// pursueGoals begins the next moves towards the goals, after a search if one is due. Goals that
// were found for fewer members are dropped, or a new one would stay empty until all are reached.
func (b *balancer) pursueGoals() {
	var goals []Action
	takers := countTakers(b.layout.members)
	for i := range b.Ranges {
		if r := &b.Ranges[i]; r.Goal != nil && r.Goal.takers >= takers && !b.outdated(r) && b.goalHolds(r) {
			goals = append(goals, Action{Kind: KindGoal, Range: i, Goal: r.Goal})
		}
	}
	if (len(goals) == 0 || b.mayAddGoals()) && !b.evacuating() && !b.awaitsSplits() {
		goals = append(goals, regroup(b, goals)...)
	}
	// A range on its way has partners that it should not keep, so the nearest go first. Under load the
	// farthest do: after its first move a range can be led by a fresh member, which then sends the other copies.
	for turn := 1; turn <= b.layout.voters; turn++ {
		distance := turn
		if b.heat.busy {
			distance = b.layout.voters + 1 - turn
		}
		for _, a := range goals {
			r := &b.Ranges[a.Range]
			if !b.free[a.Range] || b.saturated() || !b.canSend(r) || a.Goal.distance(r.Desc) != distance {
				continue
			}
			if from, to := b.nextMove(r, a.Goal); b.canReceive(to) && !b.sharesRoute(r, to) && to.Room >= r.Bytes {
				b.move(a.Range, from, to, a.Goal.reason)
			}
		}
	}
	b.actions = append(b.actions, goals...)
}

// outdated reports whether a range's goal was found for another load. All parts of a range that is
// about to split would inherit it, and go to the same members. A large range and the anchor have none.
func (b *balancer) outdated(r *Range) bool {
	return b.staysPut(r) || b.loadHasShifted() || b.exceedsMember(r) && !r.Indivisible
}

// mayAddGoals reports whether a search is due although goals remain. A draft would miscount a range
// that this plan has moved away from its goal.
func (b *balancer) mayAddGoals() bool {
	isMove := func(a Action) bool { return a.Kind == placementpb.PlacementJob_KIND_MOVE }
	return len(b.heat.strained) > 0 && !b.saturated() && !slices.ContainsFunc(b.actions, isMove)
}

func countTakers(members []Member) int {
	return countMembers(members, func(m *Member) bool { return m.accepts() && !m.Unreported })
}

// distance returns how many of the goal's nodes lack the range.
func (g *Goal) distance(d *rangepb.RangeDescriptor) (moves int) {
	for _, node := range g.nodes {
		moves += count(d.ReplicaOn(node) == nil)
	}
	return moves
}

// goalHolds reports whether a range is on its way to its goal, or can take the next move to it.
func (b *balancer) goalHolds(r *Range) bool {
	if len(r.Goal.nodes) != b.layout.voters || r.Merging || r.Pinned && !b.Thorough || !b.layout.AllHeard(r.Desc) {
		return false
	}
	for _, node := range r.Goal.nodes {
		if m := b.layout.member(node); m == nil || !m.accepts() {
			return false
		}
	}
	if _, to := r.PendingMove(); to != 0 {
		return slices.Contains(r.Goal.nodes, to) && b.layout.MayHaveQuorum(&r.Group)
	}
	if !b.layout.Steady(&r.Group) {
		return false
	}
	_, to := b.nextMove(r, r.Goal)
	return to != nil && to.Room >= r.Bytes
}

// nextMove returns the move towards a goal that keeps the range's zones and has the emptiest
// destination, or nil and nil. Over full links the leader's replica goes first, because its successor
// then sends the other copies, and it goes to a member that can take it now.
func (b *balancer) nextMove(r *Range, g *Goal) (from, to *Member) {
	relieves := func(m *Member) int { return count(b.heat.linkFull && m.NodeID == r.Leader) }
	blocked := func(m *Member) int { return count(b.heat.linkFull && (!b.canReceive(m) || b.sharesRoute(r, m))) }
	better := func(source, m *Member) bool {
		return to == nil || cmp.Or(relieves(source)-relieves(from), blocked(to)-blocked(m), cmp.Compare(source.Bytes-m.Bytes, from.Bytes-to.Bytes)) > 0
	}
	for _, replica := range r.Desc.Replicas {
		if slices.Contains(g.nodes, replica.NodeId) {
			continue
		}
		source := b.layout.member(replica.NodeId)
		for _, node := range g.nodes {
			m := b.layout.member(node)
			if r.Desc.ReplicaOn(node) == nil && b.keepsZones(r.Desc, source, m) && better(source, m) {
				from, to = source, m
			}
		}
	}
	return from, to
}

// evacuating reports whether a drain or a change of the replica target can still move replicas. A
// search would rest on sizes that are about to change.
func (s *step) evacuating() bool {
	for i := range s.Ranges {
		g := &s.Ranges[i].Group
		if s.free[i] || s.layout.Steady(g) || !s.layout.MayHaveQuorum(g) || !s.layout.AllHeard(g.Desc) {
			continue
		}
		if incoming, _ := g.Desc.Move(); incoming != nil {
			if incoming.Reason == rangepb.MoveReason_MOVE_REASON_DRAIN {
				return true
			}
		} else if change, _ := s.layout.Next(*g); change != nil && g.Order == nil {
			return true
		}
	}
	return false
}
