package planner

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A range may have to be cut and to move several replicas, and no single step of that need improve
// the cluster. So a draft (draft.go) gives ranges goals, and the next draft waits until all are reached or given up.

// Goal is where the keys of a range are to be. It is immutable.
type Goal struct {
	Cause
	// parts are in key order, and their shares add up to 1.
	parts   []part
	measure measure
	// takers is how many members the draft could give ranges to.
	takers int
}

// part is a share of a range's measure, with its members.
type part struct {
	share float64
	nodes []uint64
}

// needsCut reports whether the parts of a range go to different members. g may be nil, here and below.
func (g *Goal) needsCut() bool { return g != nil && len(g.parts) > 1 }

// wants reports whether the whole range is to have a replica on a node.
func (g *Goal) wants(node uint64) bool {
	return g != nil && len(g.parts) == 1 && slices.Contains(g.parts[0].nodes, node)
}

// IsByLoad reports whether the goal spreads load.
func (g *Goal) IsByLoad() bool { return g != nil && g.measure == byLoad }

// IsRequested reports whether an operator has asked for the goal.
func (g *Goal) IsRequested() bool { return g != nil && g.measure == byCount }

// Copies returns how many times the size of a range must still be copied for the goal.
func (g *Goal) Copies(d *rangepb.RangeDescriptor) (copies float64) {
	for _, p := range g.parts {
		for _, node := range p.nodes {
			copies += p.share * float64(count(!d.HasVoterOn(node)))
		}
	}
	return copies
}

// firstCut returns the split between the two halves of the parts.
func (g *Goal) firstCut(keepTransactions bool) Split {
	share := 0.0
	for _, p := range g.parts[:len(g.parts)/2] {
		share += p.share
	}
	return Split{Share: min(max(share, minShare), 1-minShare), ByLoad: g.IsByLoad(), KeepTransactions: g.IsByLoad() && keepTransactions}
}

// Divide returns the goals for the sides of a split. Both are nil if the goal has several parts, and the split is not by
// a share of their measure.
func (g *Goal) Divide(split Split) (left, right *Goal) {
	switch {
	case !g.needsCut():
		return g, g
	case split.Share == 0 || split.ByLoad != g.IsByLoad():
		return nil, nil
	}
	return g.between(0, split.Share), g.between(split.Share, 1)
}

// between returns the goal for the keys between two shares of a range.
func (g *Goal) between(from, to float64) *Goal {
	const rounding = 1e-6
	side, start := *g, 0.0
	side.parts = nil
	for _, p := range g.parts {
		if share := min(start+p.share, to) - max(start, from); share > rounding {
			side.parts = append(side.parts, part{share / (to - from), p.nodes})
		}
		start += p.share
	}
	return &side
}

// reviewGoals drops the goals that are reached, or that no longer hold. They outlast a member's restart.
func (s *step) reviewGoals() {
	for i, goal := range s.goals {
		if goal != nil && !(s.isCurrent(i) && (len(s.domainOf[i].silent) > 0 || s.canAdvance(i))) {
			s.goals[i] = nil
		}
	}
}

// isCurrent reports whether the premises of a range's goal still hold. A goal that was found for fewer members
// would leave a new one empty until all are reached.
func (s *step) isCurrent(i int) bool {
	r, goal, d := &s.Ranges[i], s.goals[i], s.domainOf[i]
	if d == nil || goal.takers != len(d.takers)+len(d.silent) || r.Merging {
		return false
	}
	for _, p := range goal.parts {
		isTaker := func(node uint64) bool {
			at, known := s.layout.index[node]
			return known && (slices.Contains(d.takers, at) || slices.Contains(d.silent, at))
		}
		if len(p.nodes) != d.layout.voters || slices.ContainsFunc(p.nodes, func(node uint64) bool { return !isTaker(node) }) {
			return false
		}
	}
	if goal.IsRequested() {
		return true
	}
	// The parts of a range that is about to be divided would all go to the same members.
	shifted := goal.IsByLoad() && (s.heat.isCoarse(r) || s.measureOf(i) != byLoad && !r.Fresh)
	return !s.Paused && !s.isPinned(i) && !shifted
}

// isPinned reports whether balancing must leave a range alone.
func (s *step) isPinned(i int) bool {
	r := &s.Ranges[i]
	merges := r.MergeRequested || i > 0 && s.Ranges[i-1].MergeRequested
	return merges || (r.Pinned || r == s.heat.anchor) && !s.Thorough
}

// canAdvance reports whether a range is on its way to its goal, or can take the next step to it.
func (s *step) canAdvance(i int) bool {
	r, goal := &s.Ranges[i], s.goals[i]
	if _, to := r.PendingMove(); to != 0 {
		return s.layout.MayHaveQuorum(&r.Group)
	}
	switch {
	case goal.needsCut():
		return !(goal.IsByLoad() && r.Indivisible || !goal.IsByLoad() && r.Uncuttable)
	case !s.layout.Steady(&r.Group):
		change, wait := s.layout.Next(r.piece())
		return (change != nil || wait) && s.layout.MayHaveQuorum(&r.Group)
	}
	piece := *r
	if !r.Uncuttable {
		piece.Group = r.piece()
	}
	_, to := s.moveTowards(&piece, goal.parts[0].nodes)
	return to != nil && s.layout.AllHeard(r.Desc)
}

// pursueGoals begins the next moves towards the goals. The ranges that are nearest go first, so that they merge soon. Under
// load the farthest do: after its first move a range can be led by a fresh member, which then sends the other copies.
func (s *step) pursueGoals() {
	var due []int
	for i, goal := range s.goals {
		if goal != nil && !goal.needsCut() && s.free[i] && !s.repairing {
			due = append(due, i)
		}
	}
	slices.SortStableFunc(due, func(i, j int) int {
		nearer := cmp.Compare(s.goals[i].Copies(s.Ranges[i].Desc), s.goals[j].Copies(s.Ranges[j].Desc))
		if s.heat.linkFull {
			nearer = -nearer
		}
		return cmp.Or(count(s.goals[j].IsByLoad())-count(s.goals[i].IsByLoad()), nearer)
	})
	for _, i := range due {
		r, goal := &s.Ranges[i], s.goals[i]
		if s.saturated() || !s.canSend(r) {
			continue
		}
		if from, to := s.moveTowards(r, goal.parts[0].nodes); to != nil && s.canReceive(to) && !s.sharesRoute(r, to) {
			s.move(i, from, to, goal.Cause)
		}
	}
}

// moveTowards returns a safe move that brings a range nearer to some nodes, or nil and nil. It prefers a destination that
// can take it now. On a busy cluster the leader's replica goes first, because its successor then sends the other copies.
func (s *step) moveTowards(r *Range, nodes []uint64) (from, to *Member) {
	relieves := func(m *Member) int { return count(s.heat.busy && m.NodeID == r.Leader) }
	blocked := func(m *Member) int { return count(!s.canReceive(m) || s.sharesRoute(r, m)) }
	better := func(source, m *Member) bool {
		return to == nil || cmp.Or(relieves(source)-relieves(from), blocked(to)-blocked(m), cmp.Compare(source.Bytes-m.Bytes, from.Bytes-to.Bytes)) > 0
	}
	for _, replica := range r.Desc.Replicas {
		if slices.Contains(nodes, replica.NodeId) {
			continue
		}
		source := s.layout.member(replica.NodeId)
		for _, node := range nodes {
			m := s.layout.member(node)
			if r.Desc.ReplicaOn(node) == nil && better(source, m) && s.layout.Judge(&r.Group, source.NodeID, m) == 0 {
				from, to = source, m
			}
		}
	}
	return from, to
}

// changedGoals returns an action for each goal that the step has set or dropped.
func (s *step) changedGoals() (actions []Action) {
	for i, goal := range s.goals {
		if goal != s.Ranges[i].Goal {
			actions = append(actions, Action{Kind: KindGoal, Range: i, Goal: goal})
		}
	}
	return actions
}
