package membership

import (
	"fmt"
)

// RemovedError says that a node was removed from its cluster. The text begins as etcd's.
type RemovedError struct{ NodeID uint64 }

func (e RemovedError) Error() string {
	return fmt.Sprintf("the member has been permanently removed from the cluster (member %x): "+
		"to use this machine again, delete its data directory and add a new member", e.NodeID)
}

// BootstrappedError says that the cluster knows a node with another data directory. The
// node must not take part: what it has voted and acknowledged is lost to it.
type BootstrappedError struct{ NodeID uint64 }

// The text begins as etcd's.
func (e BootstrappedError) Error() string {
	return fmt.Sprintf("member %x has already been bootstrapped: the cluster knows it with another data directory, "+
		"and it can only come back with that one; without it, remove the member with `etcdctl member remove`, add a new one, and start this node with an empty --data-dir", e.NodeID)
}

// MadeAnewError says that the other nodes have lost their data and made a new cluster while
// this one was away. NodeID is one of them. This node has data of the cluster that was, and
// must not mix them with the new one's, nor have them overwritten.
type MadeAnewError struct{ NodeID uint64 }

func (e MadeAnewError) Error() string {
	return fmt.Sprintf("the cluster was bootstrapped again without this node: member %x is running with a different data directory than before. "+
		"This node's data belongs to the old cluster and is unchanged: keep it if it may be the only copy. "+
		"To join the new cluster without it, start with an empty --data-dir", e.NodeID)
}

// ReplicasError says that this node's data directory was made with another --replicas than
// that of the node NodeID. The two would count different majorities in the same Raft group.
type ReplicasError struct {
	NodeID      uint64
	Here, There int
}

func (e ReplicasError) Error() string {
	return fmt.Sprintf("the data of member %x was made for %d replicas of each range, and that of this node for %d: "+
		"--replicas must be the same on all nodes at their first start", e.NodeID, e.There, e.Here)
}

// otherDirectoryError says that a peer has lost the data directory that is on record for it.
type otherDirectoryError struct{ nodeID uint64 }

func (e otherDirectoryError) Error() string {
	return fmt.Sprintf("node %x has a different data directory than before", e.nodeID)
}

// OlderPeerError says that a member runs a release before 0.9.0.
// This release never runs beside such a member.
type OlderPeerError struct {
	// Peer names the member, by its ID or its address.
	Peer string
}

func (e OlderPeerError) Error() string {
	return fmt.Sprintf("member %s runs a release before 0.9.0: stop all members, then start each with this release; "+
		"or, to avoid downtime, upgrade through each release up to 0.9.0 first", e.Peer)
}
