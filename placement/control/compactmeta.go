package control

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A *compact* meta group has replicas only on its voters and on the members that are about to vote.
// The planner chooses its voters as if every member had a replica. This file turns the promotion of
// a member without one into a copy, and removes the learners that are left over.
//
// A removed replica keeps its Raft state and its id. To Raft it is a replica that has been out of
// reach, so it may be added again.

// copyPatience is how long a vote waits for one learner before another member is tried as well.
const copyPatience = planner.Minute / 6

// compactsMeta reports whether the meta group of these members is compact.
func compactsMeta(list *placementpb.NodeList) bool {
	return len(list.Nodes) > placementpb.MaxMetaVoters && len(placementpb.NonLearners(list.Nodes)) >= placementpb.MaxMetaVoters
}

// plannedMeta returns the meta group as the planner is to see it. In a compact group, every started
// member has a learner, which counts as caught up while the member is heard. Those that really
// have caught up come first, then those that are copying, so the planner keeps to its choice.
func (v *view) plannedMeta() planner.Group {
	if !v.compactMeta {
		return v.meta
	}
	g := planner.Group{Desc: &rangepb.RangeDescriptor{}, CaughtUp: slices.Clone(v.meta.CaughtUp)}
	var copying, absent []*rangepb.Replica
	for _, m := range v.members {
		r := v.meta.Desc.ReplicaOn(m.NodeID)
		st := v.stores[m.NodeID]
		switch {
		case st.copiesMeta:
			copying = append(copying, r)
		case r != nil:
			g.Desc.Replicas = append(g.Desc.Replicas, r)
			continue
		case m.Role.Leaving() || !v.records().Committed.Get(m.NodeID).Started():
			continue
		default:
			absent = append(absent, &rangepb.Replica{NodeId: m.NodeID, Learner: true})
		}
		if m.Heard && (!st.copiesMeta || v.now-st.copiesSince < copyPatience) {
			g.CaughtUp = append(g.CaughtUp, m.NodeID)
		}
	}
	g.Desc.Replicas = slices.Concat(g.Desc.Replicas, copying, absent)
	return g
}

// compactStep turns the planner's step for a compact group, which may be nil, into the real one.
func (r *reconciler) compactStep(planned *rangepb.ReplicaChange) *rangepb.ReplicaChange {
	v := r.view
	switch {
	case planned == nil:
		return r.removeSpareLearner()
	case planned.Kind != rangepb.ReplicaChange_KIND_PROMOTE:
		return planned
	case v.meta.Desc.ReplicaOn(planned.NodeId) == nil:
		planned.Kind = rangepb.ReplicaChange_KIND_ADD_LEARNER
	case !slices.Contains(v.meta.CaughtUp, planned.NodeId):
		return nil
	}
	return planned
}

// removeSpareLearner returns the removal of a learner from a group that has all its voters, or nil.
// The learner must have caught up, so that a former voter knows that it has no vote.
func (r *reconciler) removeSpareLearner() *rangepb.ReplicaChange {
	g := &r.view.meta
	if len(g.Desc.Voters()) < placementpb.MaxMetaVoters {
		return nil
	}
	for _, replica := range g.Desc.Replicas {
		if heard, _ := r.Presence.of(replica.NodeId); heard && replica.Learner && slices.Contains(g.CaughtUp, replica.NodeId) {
			return &rangepb.ReplicaChange{Kind: rangepb.ReplicaChange_KIND_REMOVE_LEARNER, NodeId: replica.NodeId}
		}
	}
	return nil
}
