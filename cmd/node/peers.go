package node

import (
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/store"
)

// Network is how a member or a standalone proxy reaches the members. No method blocks.
type Network interface {
	// Sequencer returns the way to the sequencer, on whichever node it is. The network also delivers its
	// answers to the Client.
	Sequencer() client.Link
	// Followed returns the node whose sequencer this one listens to, and its epoch, which is
	// its term in the meta group; 0 while there is none.
	Followed() (nodeID, epoch uint64)
	// Conn returns the connection to another node, on which rangepb.Ranges is served.
	Conn(nodeID uint64) (grpc.ClientConnInterface, error)
	// CanListen returns why a node that has been alone could not accept peers.
	CanListen() error
	// Congested reports whether this node's link has had a queue lately.
	Congested() bool
	// Received returns a count that grows with the Raft messages from another node.
	Received(nodeID uint64) uint64
}

// Peers adds what only members send to each other: Raft messages and snapshots.
type Peers interface {
	Network
	store.Transport
	// SendSnapshot and Background are as in host.SnapshotConfig.
	SendSnapshot(*host.OutgoingSnapshot)
	Background(func())
	// Linked reports whether Raft messages reach another node.
	Linked(nodeID uint64) bool
	// Reachable returns the other members to which there is a route.
	Reachable() []uint64
	// SendDelay returns for how long the oldest Raft message to a node has waited.
	SendDelay(nodeID uint64) time.Duration
	// Forget is told of a range whose local replica was erased.
	Forget(rangeID uint64)
}

// Locate says where the replicas of a group are. The result is immutable.
func (c *Core) Locate(group uint64) (replicas []*rangepb.Replica) {
	if group != durable.MetaGroupID {
		return c.Ranges.Readers.Descriptor(group).GetReplicas()
	}
	list := c.Members.List()
	for _, m := range list.Nodes {
		replicas = append(replicas, &rangepb.Replica{ReplicaId: list.MetaReplica(m.NodeId), NodeId: m.NodeId})
	}
	return replicas
}
