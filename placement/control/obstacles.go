package control

import (
	"cmp"
	"fmt"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file says why a request cannot be carried out.

// unfit says why a member cannot receive a replica of a range, or returns "".
func (v *view) unfit(nodeID uint64, x *rangeState) string {
	switch m := v.member(nodeID); {
	case m.Role != roleVoter:
		return "is a learner or is being removed"
	case m.Draining:
		return "is draining; undrain it first"
	case m.Unfit:
		return "is unfit: " + v.stores[nodeID].fitness.cause
	case !m.Heard:
		return "is down"
	case v.stores[nodeID].space().Room < x.figures.bytes:
		return "has too little free space"
	}
	return ""
}

// obstacle says why no move or merge of a range can begin now, or returns "".
func (v *view) obstacle(x *rangeState) string {
	switch from, _ := new(x.group(false)).PendingMove(); {
	case !v.hasQuorum(x.Desc):
		return "has lost its quorum"
	case from != 0:
		return fmt.Sprintf("is already moving; wait for job %s or cancel it", moveJobID(x))
	case x.Merging:
		return "is being merged; try again"
	}
	return ""
}

// mergeObstacle says why two neighbours cannot be merged until something changes, or returns "".
func (v *view) mergeObstacle(x, y *rangeState) string {
	layout := v.layout
	if layout.IsRuleBoundary(y.Desc.Start) {
		return fmt.Sprintf("the prefix of a rule begins or ends between ranges %d and %d; see `hawser rule list`", x.id(), y.id())
	}
	for _, z := range []*rangeState{x, y} {
		for _, replica := range z.Desc.Replicas {
			switch m := v.member(replica.NodeId); {
			case m.Unfit:
				return fmt.Sprintf("a merge needs every replica, and node %s of range %d is unfit", v.label(m.NodeID), z.id())
			case !m.Heard:
				return fmt.Sprintf("a merge needs every replica, and node %s of range %d is down", v.label(m.NodeID), z.id())
			case m.Role != roleVoter:
				return fmt.Sprintf("range %d has a replica on node %s, which is a learner or is being removed", z.id(), v.label(m.NodeID))
			case m.Draining:
				return fmt.Sprintf("range %d has a replica on node %s, which is draining", z.id(), v.label(m.NodeID))
			}
		}
		g := z.group(true) // A corrupt replica never reports, whether or not it will be repaired.
		if from, _ := g.PendingMove(); from == 0 && !z.busy() && !layout.Steady(&g) {
			return fmt.Sprintf("range %d lacks a replica or has a corrupt one; see `hawser cluster status`", z.id())
		}
	}
	if !layout.CanJoin(new(x.group(false)), y.Desc) && !layout.CanJoin(new(y.group(false)), x.Desc) {
		return fmt.Sprintf("ranges %d and %d must be on the same nodes, and these have too little free space", x.id(), y.id())
	}
	return ""
}

// moveIsFinal says why a move cannot be cancelled, or returns "".
func (v *view) moveIsFinal(x *rangeState, job *placementpb.PlacementJob) string {
	incoming, _ := x.Desc.Move()
	switch {
	case incoming != nil && !incoming.Learner, x.Intent.GetChange().GetKind() == rangepb.ReplicaChange_KIND_PROMOTE:
		return "the new replica is already voting, so the move is about to finish"
	case job.Reason == rangepb.MoveReason_MOVE_REASON_DRAIN && v.records().Proposed.Get(job.NodeId).GetDraining():
		return fmt.Sprintf("the move would begin again; cancel job %s first", nodeJobID("drain", job.NodeId))
	case job.Reason == rangepb.MoveReason_MOVE_REASON_RULE:
		return "the move follows a rule and would begin again; change the rule first"
	case !v.paused() && (v.overdue(job.NodeId) || len(x.corrupt) > 0):
		return "the move is a repair and would begin again; run `hawser cluster set planner=off` first"
	}
	return ""
}

// moveHazard returns the ruling on an operator's move that is not safe, and whether there is one.
func (v *view) moveHazard(x *rangeState, o planner.Order) (ruling, bool) {
	g, to := v.plannable(x), v.member(o.To)
	to.Usage = v.stores[o.To].space()
	switch hazards, rule := v.layout.Judge(&g, o.From, &to)&^o.Accepted, v.layout.RuleFor(x.Desc.Start); {
	case hazards&planner.BreaksRule != 0:
		return rejection(outcomeImpossible, "range %d would then break rule %s", x.id(), rule.Name), true
	case hazards&planner.LowersSurvival != 0:
		risky := fewerFailures(v.layout.Survival(&g), v.layout.SurvivalAfter(&g, o.From, &to), fmt.Sprint("range ", x.id()))
		return ruling{outcome: placementpb.PlacementOutcome_PLACEMENT_OUTCOME_RISKY, risks: []*placementpb.Risk{risky}}, true
	}
	return ruling{}, false
}

// surveyDrain finds what stands in the way of a node's drain, or else what it would come to.
func surveyDrain(s *snapshot, nodeID uint64) findings {
	p := s.propose()
	p.member(nodeID).Draining = true
	if holdingsOf(s, nodeID) != (holdings{}) {
		p.concerns = func(d *rangepb.RangeDescriptor) bool { return d.ReplicaOn(nodeID) != nil }
	}
	if l := planner.RangeLayout(p.after.Members, p.after.Replicas); l.Candidates() < l.Voters() {
		return findings{obstacle: fmt.Sprintf(
			"each range needs %s, and only %s would remain; add a node, or lower `replicas` with `hawser cluster set`", risk.Amount(l.Voters(), "replica"), risk.Amount(l.Candidates(), "node"))}
	}
	if why := cmp.Or(p.unmetRule(""), s.lackOfSpace(p.after, nodeID)); why != "" {
		return findings{obstacle: why}
	}
	return p.assess()
}

// lackOfSpace places a draining node's replicas elsewhere on paper, piece by piece, and says what fails, or returns "". It
// skips ranges without a quorum, which must not keep the others on the node.
func (s *snapshot) lackOfSpace(c *planner.Cluster, nodeID uint64) string {
	layout := c.Layout()
	for i := range c.Ranges {
		layout.Count(&c.Ranges[i].Group, 0)
	}
	for i := range c.Ranges {
		g := c.Ranges[i].Group
		// A range that is moving frees a node when it has moved.
		if from, _ := g.PendingMove(); !g.Desc.HasVoterOn(nodeID) || from != 0 || len(g.Desc.Voters()) > layout.For(g.Desc).Voters() || !s.ranges[i].mayHaveQuorum(layout) {
			continue
		}
		pieces := int64(1)
		if g.Uncut {
			pieces = min(g.Bytes/planner.PieceBytes+1, planner.MaxForecast)
		}
		for g.Bytes /= pieces; pieces > 0; pieces-- {
			to := layout.Destination(&g, nodeID)
			if to == nil {
				if m := layout.Keeper(&g, nodeID); m != nil && m.Down {
					return fmt.Sprintf("range %d would survive fewer failures unless it moves to node %s, which is down; start or remove it", g.Desc.RangeId, s.label(m.NodeID))
				}
				return fmt.Sprintf("no live node has room for range %d%s", g.Desc.RangeId, s.exceptUnfit())
			}
			layout.Order(&planner.Group{Desc: g.Desc, Bytes: g.Bytes, Order: &planner.Order{From: nodeID, To: to.NodeID}}, 0)
		}
	}
	return ""
}

// rebalanceObstacle names a range that cannot move because of an outage, or returns "". A node
// that is being emptied is no obstacle while its replicas have somewhere to go.
func rebalanceObstacle(s *snapshot) string {
	for _, m := range s.members {
		if !m.Down {
			continue
		}
		emptied := m.Draining || m.Role.Leaving() || s.overdue(m.NodeID)
		for _, x := range s.ranges {
			switch {
			case !x.Desc.HasVoterOn(m.NodeID):
			case !s.hasQuorum(x.Desc):
				return fmt.Sprintf("range %d has lost its quorum; start its nodes, or see `hawser range recover`", x.id())
			case !emptied || !x.busy() && !s.layout.HasDestination(x.toCopy(false, s.now), m.NodeID):
				return fmt.Sprintf("node %s is down and holds range %d; start, drain or remove it", s.label(m.NodeID), x.id())
			}
		}
	}
	return ""
}
