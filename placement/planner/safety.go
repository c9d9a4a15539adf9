package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/survival"
)

// Survival is how many failures a group outlasts, whichever members or zones they hit.
type Survival = survival.Failures

// Survival returns that of a group. A voter on a member that is down for a moment still counts.
func (l Layout) Survival(g *Group) Survival { return l.SurvivalAfter(g, 0, nil) }

// SurvivalAfter returns the survival of a group once the node from has lost its vote and the member to has got one. Either
// may be absent. A move in progress counts as finished.
func (l Layout) SurvivalAfter(g *Group, from uint64, to *Member) Survival {
	zones, voters := make([]string, 0, 8), 0
	incoming, old := g.Desc.Move()
	for _, r := range g.Desc.Replicas {
		if r.NodeId == from || r == old || r.Learner && r != incoming {
			continue
		}
		voters++
		m := l.member(r.NodeId)
		failed := m == nil || m.Lost || m.Down && m.Role.Leaving() || slices.Contains(g.Corrupt, r.ReplicaId)
		if !failed {
			zones = append(zones, m.Zone)
		}
	}
	if to != nil {
		zones, voters = append(zones, to.Zone), voters+1
	}
	return survival.Of(zones, voters)
}

// Reachable returns the best survival that the members allow the ranges of a layout. Where its rule admits too few, replicas stay on others.
func (l Layout) Reachable() Survival {
	var admitted, others []string
	for i := range l.members {
		if m := &l.members[i]; l.isCandidate(m) {
			admitted = append(admitted, m.Zone)
		} else if m.votes() && !m.Draining {
			others = append(others, m.Zone)
		}
	}
	zones := survival.Spread(survival.Spread(nil, admitted, l.voters), others, l.voters)
	return survival.Of(zones, len(zones))
}

// Hazards is a set of ways in which a step does harm.
type Hazards uint8

// The hazards. Only the first can be accepted.
const (
	LowersSurvival Hazards = 1 << iota
	BreaksRule
	OverfillsDisk
)

// Judge returns the hazards of giving a member a replica of a group, in place of the one on the node from. That is 0 for a
// replica that the group lacks, which may also use the member's margin. Every new replica passes here, whoever has asked for it.
func (l Layout) Judge(g *Group, from uint64, to *Member) (found Hazards) {
	l = l.For(g.Desc)
	if from != 0 && l.SurvivalAfter(g, from, to).Below(l.Survival(g)) {
		found |= LowersSurvival
	}
	// A lost replica that breaks the rule may be rebuilt on a member that does too.
	source := l.member(from)
	wasBroken := source != nil && source.Lost && !l.admits(source)
	losesLeader := l.prefers(source) && !l.prefers(to) && l.lacksLeader(g.Desc, from)
	mustGo := source == nil || source.Lost || source.Draining || slices.Contains(g.Corrupt, g.Desc.ReplicaOn(from).GetReplicaId())
	if !l.admits(to) && !wasBroken || losesLeader && !mustGo {
		found |= BreaksRule
	}
	if from != 0 && to.Room < g.Bytes || from == 0 && !to.canHold(g) {
		found |= OverfillsDisk
	}
	return found
}

// accepted returns the hazards that an operator has accepted for the move of a replica that must leave its node. A drain, a rule
// and a label need consent if no member could keep the survival. They do not cover a member that could, and is down, lost or full.
// Nobody has accepted anything for a rule that has too few members.
func (l Layout) accepted(g *Group, from uint64) Hazards {
	source := l.member(from)
	if source == nil || !source.Draining && l.admits(source) || l.Candidates() < l.voters || l.Keeper(g, from) != nil {
		return 0
	}
	return LowersSurvival
}

// Keeper returns a member that would keep a group's survival if it took the replica on a node, or nil. It is down only if all such members are.
func (l Layout) Keeper(g *Group, from uint64) (keeper *Member) {
	l = l.For(g.Desc)
	for i := range l.members {
		m := &l.members[i]
		if l.isCandidate(m) && g.Desc.ReplicaOn(m.NodeID) == nil && l.Judge(g, from, m)&LowersSurvival == 0 {
			keeper = m
			if !m.Down {
				break
			}
		}
	}
	return keeper
}
