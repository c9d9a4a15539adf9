package recovery

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// keysHaveQuorum reports whether a majority survives of every Raft group that can have committed a
// change to the keys of d. The survivors need not have heard of the split or merge that made d: a
// committed change is in the log of one of them, whichever range took it.
//
// parent is nil unless d is one of its halves. A voter that awaits a snapshot of the whole parent has
// acknowledged nothing in the parent's log or in that of a half, so it counts too.
func (e *evidence) keysHaveQuorum(d, parent *rangepb.RangeDescriptor) bool {
	voters := slices.DeleteFunc(slices.Clone(e.survivors), func(s *survivor) bool { return !d.HasVoterOn(s.NodeID) })
	if !areQuorum(voters, d) {
		return false
	}
	voters = slices.DeleteFunc(voters, func(s *survivor) bool {
		awaitsParent := parent != nil && s.awaitsSnapshot(parent)
		return !awaitsParent && !s.holdsWithVoters(d, e.pieces)
	})
	return areQuorum(voters, d)
}

// areQuorum reports whether the voters of d on some survivors could commit by themselves.
func areQuorum(survivors []*survivor, d *rangepb.RangeDescriptor) bool {
	return d.IsQuorum(func(r *rangepb.Replica) bool {
		return slices.ContainsFunc(survivors, func(s *survivor) bool { return s.NodeID == r.NodeId })
	})
}

// holdsWithVoters reports whether the survivor has all keys of d, in replicas that have the voters
// of d and are not changing them. A damaged replica may have held such keys, whatever its span.
func (s *survivor) holdsWithVoters(d *rangepb.RangeDescriptor, all pieces) bool {
	if s.lacksReplicas {
		return false
	}
	missing := len(all.of(d))
	for _, r := range s.replicas {
		if !slices.ContainsFunc(r.stages, func(st stage) bool { return st.desc.Span().Overlaps(d.Span()) }) {
			continue
		}
		if r.unreadable || r.changesReplicas || !sameVoters(r.applied, d) {
			return false
		}
		for _, p := range all.of(d) {
			if r.applied.Span().Covers(p.Span) {
				missing--
			}
		}
	}
	return missing == 0
}

// awaitsSnapshot reports whether the survivor is a voter of d that has none of its keys, because a
// snapshot of a neighbour took it past the split that made d. It has acknowledged nothing in d's
// log, so it counts towards a majority. A directory without any replica may be an emptied one.
func (s *survivor) awaitsSnapshot(d *rangepb.RangeDescriptor) bool {
	if s.lacksReplicas || len(s.replicas) == 0 || !d.HasVoterOn(s.NodeID) {
		return false
	}
	return !slices.ContainsFunc(s.replicas, func(r *heldReplica) bool {
		return r.applied.RangeId == d.RangeId ||
			slices.ContainsFunc(r.stages, func(st stage) bool { return st.desc.Span().Overlaps(d.Span()) })
	})
}

// sameVoters reports whether the same nodes are a quorum under both descriptors.
func sameVoters(a, b *rangepb.RangeDescriptor) bool {
	if a.IsJoint() || b.IsJoint() { // No split or merge passes that on.
		return a.RangeId == b.RangeId && a.ReplicaSetVersion == b.ReplicaSetVersion
	}
	return len(a.Voters()) == len(b.Voters()) &&
		!slices.ContainsFunc(a.Voters(), func(r *rangepb.Replica) bool { return !b.HasVoterOn(r.NodeId) })
}
