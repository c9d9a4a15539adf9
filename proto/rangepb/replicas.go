package rangepb

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
)

// Voters returns the replicas that vote. The caller must not change the result.
func (d *RangeDescriptor) Voters() []*Replica {
	all := d.GetReplicas()
	if !slices.ContainsFunc(all, (*Replica).GetLearner) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), (*Replica).GetLearner)
}

// ReplicaOn returns the replica on a node, or nil.
func (d *RangeDescriptor) ReplicaOn(nodeID uint64) *Replica {
	for _, r := range d.GetReplicas() {
		if r.GetNodeId() == nodeID {
			return r
		}
	}
	return nil
}

// HasVoterOn reports whether a node has a replica that votes.
func (d *RangeDescriptor) HasVoterOn(nodeID uint64) bool {
	r := d.ReplicaOn(nodeID)
	return r != nil && !r.Learner
}

// ReplicaIDs returns the Raft configuration that the descriptor stands for.
func (d *RangeDescriptor) ReplicaIDs() (voters, learners []uint64) {
	for _, r := range d.Replicas {
		if r.Learner {
			learners = append(learners, r.ReplicaId)
		} else {
			voters = append(voters, r.ReplicaId)
		}
	}
	return voters, learners
}

// UnusedReplicaID returns the lowest id that no replica of the range ever had.
func (d *RangeDescriptor) UnusedReplicaID() uint64 {
	id := max(d.NextReplicaId, 1)
	for _, r := range d.Replicas {
		id = max(id, r.ReplicaId+1)
	}
	return id
}

// After returns the descriptor with the next replica set version and the change made.
// It fails if the change does not fit the replicas.
func (d *RangeDescriptor) After(c *ReplicaChange) (*RangeDescriptor, error) {
	next := proto.CloneOf(d)
	next.ReplicaSetVersion++
	next.NextReplicaId = d.UnusedReplicaID()
	r := next.ReplicaOn(c.GetNodeId())
	named := r != nil && r.ReplicaId == c.ReplicaId
	incoming, old := next.Move()
	switch kind := c.GetKind(); {
	case kind == ReplicaChange_KIND_NONE:
	case next.IsJoint():
		if kind != ReplicaChange_KIND_DEMOTE || !named || r != old {
			return nil, fmt.Errorf("range %d must first leave its joint configuration", d.RangeId)
		}
		r.Learner, incoming.Joint = true, false
	case kind == ReplicaChange_KIND_ADD_LEARNER && r == nil && c.NodeId != 0 && c.ReplicaId == next.NextReplicaId:
		next.Replicas = append(next.Replicas, &Replica{NodeId: c.NodeId, ReplicaId: c.ReplicaId, Learner: true, Replaces: c.Replaces, Reason: c.Reason})
		next.NextReplicaId++
	case kind == ReplicaChange_KIND_PROMOTE && named && r.Learner && (!c.Joint || r == incoming && !old.Learner):
		r.Learner, r.Joint = false, c.Joint
	case kind == ReplicaChange_KIND_DEMOTE && named && !r.Learner && len(d.Voters()) > 1:
		r.Learner = true
	case kind == ReplicaChange_KIND_REMOVE_LEARNER && named && r.Learner:
		next.Replicas = slices.DeleteFunc(next.Replicas, func(other *Replica) bool { return other == r })
	default:
		return nil, fmt.Errorf("%s of replica %d on node %x does not fit range %d at replica set version %d",
			kind, c.ReplicaId, c.NodeId, d.RangeId, d.ReplicaSetVersion)
	}
	return next, nil
}

// KeepsQuorum reports whether the group can go on committing after the change, as far as
// its leader knows: a majority of the new voters is heard, and a new voter has caught up.
func (c *ReplicaChange) KeepsQuorum(progress []*ReplicaProgress) bool {
	voters, heard := 0, 0
	for _, p := range progress {
		votes := !p.Learner
		if p.ReplicaId == c.ReplicaId {
			votes = c.Kind == ReplicaChange_KIND_PROMOTE
			if votes && !(p.Heard && p.CaughtUp) {
				return false
			}
		}
		if votes {
			voters++
			if p.Heard {
				heard++
			}
		}
	}
	return heard > voters/2
}

// Replica returns the replica with an id, or nil.
func (d *RangeDescriptor) Replica(replicaID uint64) *Replica {
	for _, r := range d.GetReplicas() {
		if r.ReplicaId == replicaID {
			return r
		}
	}
	return nil
}

// Move returns the new and the old replica of the move in progress, or nil and nil.
func (d *RangeDescriptor) Move() (incoming, old *Replica) {
	for _, r := range d.GetReplicas() {
		if r.Replaces == 0 {
			continue
		}
		if old := d.Replica(r.Replaces); old != nil {
			return r, old
		}
	}
	return nil, nil
}

// IsJoint reports whether both replicas of a move vote in a joint configuration.
func (d *RangeDescriptor) IsJoint() bool {
	return slices.ContainsFunc(d.GetReplicas(), (*Replica).GetJoint)
}

// IsQuorum reports whether the voters that have a property can elect a leader and commit.
func (d *RangeDescriptor) IsQuorum(is func(*Replica) bool) bool {
	majorityWithout := func(absent *Replica) bool {
		voters, agreeing := 0, 0
		for _, r := range d.GetReplicas() {
			if r.Learner || r == absent {
				continue
			}
			voters++
			if is(r) {
				agreeing++
			}
		}
		return agreeing > voters/2
	}
	if !d.IsJoint() {
		return majorityWithout(nil)
	}
	incoming, old := d.Move()
	return majorityWithout(incoming) && majorityWithout(old)
}
