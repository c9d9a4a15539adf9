package placementpb

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Votes reports whether the replicas of a member with this role should get votes.
func (r MemberRole) Votes() bool {
	return r == MemberRole_MEMBER_ROLE_VOTER || r == MemberRole_MEMBER_ROLE_PROMOTING
}

// Leaving reports whether a member with this role is being removed.
func (r MemberRole) Leaving() bool {
	return r == MemberRole_MEMBER_ROLE_LEAVING || r == MemberRole_MEMBER_ROLE_LEAVING_LEARNER
}

// IsLearner reports whether clients see a member with this role as a learner.
func (r MemberRole) IsLearner() bool {
	return r != MemberRole_MEMBER_ROLE_VOTER && r != MemberRole_MEMBER_ROLE_LEAVING
}

// Name returns the role for logs, such as "voter".
func (r MemberRole) Name() string {
	return strings.ToLower(strings.TrimPrefix(r.String(), "MEMBER_ROLE_"))
}

// Started reports whether the node has ever registered with a data directory.
func (n *Node) Started() bool { return len(n.GetIncarnation()) > 0 }

// Generation counts the changes of members. It is 0 for the founders.
func (l *NodeList) Generation() uint64 { return l.GetHeader().GetGeneration() }

// Get returns a member, or nil.
func (l *NodeList) Get(nodeID uint64) *Node {
	for _, n := range l.GetNodes() {
		if n.NodeId == nodeID {
			return n
		}
	}
	return nil
}

// IsOther reports whether a node has another incarnation on record than this one.
func (l *NodeList) IsOther(nodeID uint64, incarnation []byte) bool {
	known := l.Get(nodeID).GetIncarnation()
	return len(known) > 0 && len(incarnation) > 0 && !bytes.Equal(known, incarnation)
}

// Label names a member in a sentence.
func (l *NodeList) Label(nodeID uint64) string {
	if name := l.Get(nodeID).GetName(); name != "" {
		return strconv.Quote(name)
	}
	return NodeID(nodeID).String()
}

// NonLearners returns the ids of the members that clients see as voters.
func NonLearners(members []*Node) (ids []uint64) {
	for _, m := range members {
		if !m.Role.IsLearner() {
			ids = append(ids, m.NodeId)
		}
	}
	return ids
}

// Removed reports whether a node is a former member.
func (l *NodeList) Removed(nodeID uint64) bool {
	return slices.Contains(l.GetHeader().GetRemoved(), nodeID)
}

// MetaReplica returns the id of a member's replica of the meta group, or 0 for a node that
// is not a member.
func (l *NodeList) MetaReplica(nodeID uint64) uint64 {
	if l.Generation() == 0 {
		return uint64(1 + slices.IndexFunc(l.GetNodes(), func(n *Node) bool { return n.NodeId == nodeID }))
	}
	return l.Get(nodeID).GetMetaReplica()
}

// MetaNode returns the member that holds a replica of the meta group, or 0.
func (l *NodeList) MetaNode(replicaID uint64) uint64 {
	for _, n := range l.GetNodes() {
		if l.MetaReplica(n.NodeId) == replicaID {
			return n.NodeId
		}
	}
	return 0
}

// CheckCluster returns the status for a request that is meant for another cluster than a node's own, or nil.
func CheckCluster(own, meant uint64) error {
	if meant != own {
		return status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %x, not %x", own, meant)
	}
	return nil
}
