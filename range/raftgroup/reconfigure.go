package raftgroup

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ErrChangePending says that an earlier change of the configuration is not applied yet.
var ErrChangePending = errors.New("raftgroup: a configuration change is pending")

// ErrJoint says that the group is in a joint configuration, and that the change does not leave it.
var ErrJoint = errors.New("raftgroup: only the demotion of the outgoing voter can follow a joint configuration")

// Progress returns what the leader knows of each replica of the applied configuration, in
// the order of their ids. It returns nil on a replica that does not lead. A learner is silent while it
// installs a snapshot, so it is then down only with its node; the snapshot's carrier judges the rest.
func (g *Group) Progress() []*rangepb.ReplicaProgress {
	if g.failed != nil || g.state != raft.StateLeader {
		return nil
	}
	var all []*rangepb.ReplicaProgress
	g.rn.WithProgress(func(id uint64, typ raft.ProgressType, p tracker.Progress) {
		r := &rangepb.ReplicaProgress{ReplicaId: id, Learner: typ == raft.ProgressTypeLearner}
		if id == g.replica {
			r.Leader, r.Heard, r.CaughtUp = true, true, true
		} else {
			other := g.Sleep.other(id)
			r.Down = !g.Sleep.up(other)
			r.Heard = other.heard && !r.Down
			r.Late = other.silent > max(g.election.ticks/3, 1)
			if r.Learner && p.State == tracker.StateSnapshot {
				r.Down = slices.Contains(g.gone, id)
			}
			r.CaughtUp = p.State == tracker.StateReplicate && p.Match+nearEntries >= g.committed
			if r.Learner && p.Match < g.marks.older { // As a voter it could delay commits by as much.
				r.CaughtUp = false
			}
			if p.State != tracker.StateSnapshot && p.Next > 1 { // An empty replica is between two attempts at a snapshot.
				r.Behind = g.committed - min(p.Match, g.committed)
			}
		}
		all = append(all, r)
	})
	return all
}

// ChangePending reports whether a change that this leader proposed is not applied yet.
func (g *Group) ChangePending() bool { return g.changePending }

// ChangeReplica proposes one step of a reconfiguration; context goes to
// Machine.ApplyConfChange. It proposes only when the log holds no other unapplied change, so
// the step is applied to the configuration that the caller sees now. A joint promotion must name
// the replica that it replaces. Errors: ErrNotLeader, ErrNotServing, ErrChangePending, ErrJoint.
func (g *Group) ChangeReplica(c *rangepb.ReplicaChange, context []byte) error {
	switch {
	case g.state != raft.StateLeader:
		return ErrNotLeader
	case !g.Serving():
		return ErrNotServing
	case g.changePending:
		return ErrChangePending
	}
	cc := &raftpb.ConfChangeV2{Context: context} // Without changes, it leaves a joint configuration.
	switch {
	case g.isJoint():
		if c.GetKind() != rangepb.ReplicaChange_KIND_DEMOTE || !g.isLeaving(c.ReplicaId) {
			return ErrJoint
		}
	case c.GetKind() == rangepb.ReplicaChange_KIND_PROMOTE && c.Joint:
		cc.Transition = raftpb.ConfChangeTransitionJointExplicit.Enum()
		cc.Changes = append(cc.Changes, single(raftpb.ConfChangeAddNode, c.ReplicaId), single(raftpb.ConfChangeAddLearnerNode, c.Replaces))
	default:
		cc.Changes = append(cc.Changes, g.simpleChange(c))
	}
	err := g.ProposeConfChange(cc)
	g.changePending = err == nil
	return err
}

// simpleChange returns raft's form of a step that changes at most one vote.
func (g *Group) simpleChange(c *rangepb.ReplicaChange) *raftpb.ConfChangeSingle {
	switch c.GetKind() {
	case rangepb.ReplicaChange_KIND_ADD_LEARNER, rangepb.ReplicaChange_KIND_DEMOTE:
		return single(raftpb.ConfChangeAddLearnerNode, c.ReplicaId)
	case rangepb.ReplicaChange_KIND_PROMOTE:
		return single(raftpb.ConfChangeAddNode, c.ReplicaId)
	case rangepb.ReplicaChange_KIND_REMOVE_LEARNER:
		return single(raftpb.ConfChangeRemoveNode, c.ReplicaId)
	}
	return single(raftpb.ConfChangeUpdateNode, g.replica) // changes nothing
}

func single(kind raftpb.ConfChangeType, replica uint64) *raftpb.ConfChangeSingle {
	return &raftpb.ConfChangeSingle{Type: kind.Enum(), NodeId: &replica}
}
