package membership

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Founders that start empty and reach nobody else bootstrap a second cluster with the same ids. Its
// nodes and those of the first are *rivals*. They never talk, and never take each other's member
// lists. A node ends only if its own side cannot have a quorum, or if a quorum of the older
// cluster knows it with another data directory.

// contradicts reports whether a member list gives some member another data directory than the one
// that this node knows, or is no older and still has a member that was removed. Neither happens within
// one cluster.
func (a *Admission) contradicts(l *placementpb.NodeList) bool {
	recorded, own := a.cfg.Recorded(), a.cfg.Members.List()
	return slices.ContainsFunc(l.GetNodes(), func(m *placementpb.Node) bool {
		return recorded.IsOther(m.NodeId, m.Incarnation) || own.IsOther(m.NodeId, m.Incarnation) ||
			own.Removed(m.NodeId) && l.Generation() >= own.Generation()
	})
}

// learn takes the member list of a peer that this node does not know with another data directory.
func (a *Admission) learn(l *placementpb.NodeList, peerHasQuorum bool) {
	members := a.cfg.Members
	switch self := l.Get(a.nodeID); {
	case !a.contradicts(l):
		members.Learn(l)
	case peerHasQuorum && l.Generation() > members.List().Generation() && self.Started() && a.KnowsOther(a.nodeID, self.Incarnation):
		members.Exclude(fmt.Errorf("%w. This directory belongs to a second cluster that was bootstrapped beside the running one: "+
			"keep it if clients have written to it", BootstrappedError{a.nodeID}))
	}
}

// NoQuorumWithout reports whether the loss of some nodes leaves neither a majority of the meta
// group's voters nor one of the voting members. Votes may have moved while this node was away, so
// the former alone proves nothing.
func (a *Admission) NoQuorumWithout(lost []uint64) bool {
	left := func(id uint64) bool { return !slices.Contains(lost, id) }
	var members []uint64
	for _, m := range a.cfg.Members.Known() {
		if m.Role.Votes() {
			members = append(members, m.NodeId)
		}
	}
	return !most(members, left) && !most(a.cfg.MetaVoters(), left)
}

// most reports whether something holds for a majority of the voters.
func most(voters []uint64, holds func(id uint64) bool) bool {
	against := slices.DeleteFunc(slices.Clone(voters), holds)
	return 2*len(against) < len(voters)
}
