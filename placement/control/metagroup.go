package control

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// MetaStep is what the driver must do to the meta group.
type MetaStep struct {
	// Change is to be proposed now, if not nil. If that fails, a later step repeats it.
	Change *rangepb.ReplicaChange
	// TransferTo, if not 0, is the replica that should take over, because this one is to lose
	// its vote.
	TransferTo uint64
}

// metaLayout returns the meta group's layout among some members, under the rules in force.
func (v *view) metaLayout(members []planner.Member) planner.Layout {
	l := metaLayoutUnder(v.layout.RuleFor(nil), members, v.meta.Desc, v.replicas)
	if v.wasPaused {
		return l.WithoutSpreading() // That is automatic balancing.
	}
	return l
}

// metaLayoutUnder returns the meta group's layout under a default rule. A member that the rule does not admit
// votes like a draining one: only in a seat that no other can take.
func metaLayoutUnder(rule *placementpb.Rule, members []planner.Member, group *rangepb.RangeDescriptor, replicas int) planner.Layout {
	if rule.HasLabels() {
		members = slices.Clone(members)
		for i := range members {
			members[i].Draining = members[i].Draining || !rule.Admits(members[i].Node)
		}
	}
	return planner.MetaLayout(members, group, replicas).WithLeaders(rule)
}

// nextMetaStep plans the meta group like a range, with two exceptions. A member gets its
// replica as soon as it has started, because only then can it be heard. A leaving member
// keeps its replica until it has no other, so that its liveness stays known. In a compact group,
// only members that are to vote get a replica.
func (r *reconciler) nextMetaStep(list *placementpb.NodeList, progress []*rangepb.ReplicaProgress) MetaStep {
	v := r.view
	if v.metaBusy {
		return MetaStep{}
	}
	var members []planner.Member
	for i, m := range v.members {
		switch replica := v.meta.Desc.ReplicaOn(m.NodeID); {
		case replica == nil && v.compactMeta:
		case replica == nil:
			m.Heard = !m.Down
		case replica.Learner && m.Role.Leaving() && !r.rangesSettled(list.Nodes[i]):
			continue
		}
		members = append(members, m)
	}
	change, _ := v.metaLayout(members).Next(v.plannedMeta())
	if v.compactMeta {
		change = r.compactStep(change)
	}
	if change == nil {
		return MetaStep{}
	}
	// Until the members change, nodes listen for a sequencer only on the first voters.
	if change.Kind == rangepb.ReplicaChange_KIND_PROMOTE && v.compactMeta && list.Generation() == 0 {
		if proposed := v.records().Proposed; proposed.Generation() == 0 && quorumRegistered(v.meta.Desc, proposed) {
			r.cluster.ProposeMembers(nextMembers(v))
		}
		return MetaStep{}
	}
	change.ReplicaId = list.MetaReplica(change.NodeId)
	// A new learner changes no quorum, and its entry commits whenever any other does.
	if change.Kind != rangepb.ReplicaChange_KIND_ADD_LEARNER {
		after, err := v.meta.Desc.After(change)
		if err != nil || !change.KeepsQuorum(progress) || !quorumRegistered(after, list) {
			return MetaStep{}
		}
	}
	if !slices.ContainsFunc(progress, func(p *rangepb.ReplicaProgress) bool { return p.Leader && p.ReplicaId == change.ReplicaId }) {
		return MetaStep{Change: change}
	}
	var step MetaStep
	for _, p := range progress {
		if m := list.Get(list.MetaNode(p.ReplicaId)); m != nil && m.Role == roleVoter && !p.Leader && !p.Learner && p.Heard && p.CaughtUp {
			if step.TransferTo = p.ReplicaId; !m.Draining && v.layout.RuleFor(nil).Prefers(m) {
				break
			}
		}
	}
	return step
}

// quorumRegistered reports whether a majority of the meta group's voters has registered. Once the
// member list has changed, the others can vote only after a canvass that a registered voter answers
// (package membership).
func quorumRegistered(metaGroup *rangepb.RangeDescriptor, members *placementpb.NodeList) bool {
	voters, registered := metaGroup.Voters(), 0
	for _, r := range voters {
		if members.Get(r.NodeId).Started() {
			registered++
		}
	}
	return registered >= quorum(len(voters))
}
