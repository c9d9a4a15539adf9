package node

import (
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/store"
)

// Peers are how a node reaches the others of its cluster.
type Peers struct {
	// Transport carries Raft messages.
	Transport store.Transport
	// Sequencer returns the way to the sequencer, on whichever node it is, given the
	// placement service of this one; nil if this node does not carry the meta group.
	// Who gives it attaches the nodes to the placement services.
	Sequencer func(local *placement.Service) client.Link
	// Followed returns the node whose sequencer this one listens to, and its epoch, which is
	// its term in the meta group; 0 while there is none. Required where other nodes carry
	// the meta group.
	Followed func() (nodeID, epoch uint64)
	// CanListen returns why a node that has been alone could not accept peers. May be nil.
	CanListen func() error
	// SendSnapshot and Background are as in host.SnapshotConfig.
	SendSnapshot func(*host.OutgoingSnapshot)
	Background   func(func())
	// Conn returns the connection to another node, on which rangepb.Ranges is served; it
	// does not block. nil: there is none to any.
	Conn func(nodeID uint64) (grpc.ClientConnInterface, error)
	// Linked reports whether Raft messages reach another node. May be nil.
	Linked func(nodeID uint64) bool
	// Congested reports whether this node's link has had a queue lately. SendDelay then returns for how long
	// the oldest Raft message to a node has waited. Both may be nil together.
	Congested func() bool
	SendDelay func(nodeID uint64) time.Duration
	// reachable returns the other members to which there is a route. May be nil.
	reachable func() []uint64
	// Forget is told of a range whose local replica was erased. May be nil.
	Forget func(rangeID uint64)
	// TuneKeyspace may change how the proxy reaches the other nodes, as the simulation does in
	// place of Conn. May be nil.
	TuneKeyspace func(*proxy.KeyspaceConfig)
}

// Locate says where the replicas of a group are.
func (c *Core) Locate(group uint64) (replicas, nodes []uint64) {
	if group == keys.MetaGroupID {
		list := c.Members.List()
		for _, m := range list.Nodes {
			replicas, nodes = append(replicas, list.MetaReplica(m.NodeId)), append(nodes, m.NodeId)
		}
		return replicas, nodes
	}
	d := c.Ranges.Readers.Descriptor(group)
	if d == nil {
		return nil, nil
	}
	for _, r := range d.Replicas {
		replicas, nodes = append(replicas, r.ReplicaId), append(nodes, r.NodeId)
	}
	return replicas, nodes
}
