package node

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/remote"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/peernet/route"
	"github.com/hawser-kv/hawser/range/transport"
)

// peering is a node's end of the connections between the nodes of a cluster: where the
// others connect to, and the way to each of them. Raft messages, the conversation with
// the sequencer, and what this node's proxy asks of ranges elsewhere share a connection for values
// and one for control traffic. It implements Peers.
type peering struct {
	n         *Node
	core      *Core
	transport *transport.Transport
	link      *remote.Link
	server    *grpc.Server
	// conversations is set before the transport has a peer.
	conversations *remote.Server
	// voters are the nodes that vote in the meta group. relinked has a token once they or their links have changed.
	voters   atomic.Pointer[[]uint64]
	relinked chan struct{}
	// suspects are peers at whose address another cluster has answered.
	suspects  chan uint64
	listening struct {
		sync.Mutex
		done bool
	}
	// generation is that of the members that were last logged.
	generation uint64
	// snapshots are being sent or installed; ctx ends the sending.
	snapshots sync.WaitGroup
	repeats   repeats
	ctx       context.Context
	cancel    context.CancelFunc
}

// controlMethods are the calls between nodes that must not wait behind values.
var controlMethods = []string{
	placementpb.Sequencer_Converse_FullMethodName, placementpb.Nodes_Load_FullMethodName, placementpb.Availability_Outages_FullMethodName,
	rangepb.Ranges_Ping_FullMethodName, rangepb.Latching_Latches_FullMethodName, rangepb.Ranges_Unlatch_FullMethodName,
	rangepb.Ranges_Await_FullMethodName, rangepb.Ranges_Prod_FullMethodName, rangepb.Ranges_TransferLeader_FullMethodName,
}

// connect implements CoreConfig.Connect, unless the data is another member's. Nothing is sent or taken before begin.
func (n *Node) connect(c *Core) (Peers, error) {
	self := c.self
	if err := n.claimData(self.nodeID, self.members.List()); err != nil {
		return nil, err
	}
	p := &peering{n: n, core: c, relinked: make(chan struct{}, 1), suspects: make(chan uint64, maxSuspects)}
	p.voters.Store(new(c.founding.MetaVoters()))
	n.peering = p
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.link = remote.NewLink(remote.LinkConfig{
		ClusterID: self.clusterID, NodeID: self.nodeID, Local: c.Placement, Conn: p.Conn, Pacer: n.pacer, Logger: n.log,
	})
	p.transport = transport.New(transport.Config{
		ClusterID: self.clusterID, NodeID: self.nodeID,
		Receive:        func(group uint64, m *raftpb.Message) { c.Ranges.Receive(group, m.GetTo(), m) },
		TakeRiders:     func(to uint64, add func(uint64, uint64, []byte)) { p.conversations.TakeRiders(to, add) },
		Rider:          p.link.Rider,
		Unreachable:    func(group, replica uint64) { c.Ranges.Unreachable(group, replica) },
		Locate:         c.Locate,
		Snapshots:      p.takeSnapshot,
		Link:           p.linked,
		OtherCluster:   p.suspect,
		SnapshotRate:   n.cfg.SnapshotRateBytes,
		Background:     n.budget,
		MaxQueuedBytes: int(n.memory.PeerQueue),
		Network:        n.peerNetwork(),
		ControlMethods: controlMethods,
		ControlGroup:   func(group uint64) bool { return group == durable.MetaGroupID },
		Congested:      n.monitor.LinkFull,
		Greet:          p.greet,
		Logger:         n.log,
	})
	return p, nil
}

func (p *peering) Sequencer() client.Link                    { return p.link }
func (p *peering) Followed() (nodeID, epoch uint64)          { return p.link.Followed() }
func (p *peering) Congested() bool                           { return p.n.monitor.LinkFull() }
func (p *peering) Send(group uint64, msgs []*raftpb.Message) { p.transport.Send(group, msgs) }
func (p *peering) Flush()                                    { p.transport.Flush() }
func (p *peering) Background(f func())                       { p.snapshots.Go(f) }
func (p *peering) Forget(rangeID uint64)                     { p.transport.Addresses.Forget(rangeID) }

func (p *peering) Linked(node uint64) bool {
	stats, _ := p.transport.Stats(node)
	return stats.Up
}

func (p *peering) SendDelay(node uint64) time.Duration {
	stats, _ := p.transport.Stats(node)
	return stats.Delay
}

func (p *peering) Received(node uint64) uint64 {
	stats, _ := p.transport.Stats(node)
	return stats.ReceivedBytes
}

func (p *peering) Reachable() (members []uint64) {
	for id, r := range p.transport.Routes() {
		if r.Kind != route.Unreachable {
			members = append(members, id)
		}
	}
	return members
}

// linked hears that Raft messages reach another node again, or no more: a process that
// dies is seen here first.
func (p *peering) linked(node uint64, up bool) {
	background.Wake(p.relinked)
	if up {
		p.core.Ranges.NodeBack(node)
	} else {
		p.core.Ranges.NodeGone(node)
	}
}

func (p *peering) Conn(node uint64) (grpc.ClientConnInterface, error) {
	if c := p.transport.Conn(node); c != nil {
		return c, nil
	}
	return nil, fmt.Errorf("node %x is not a member", node)
}

// begin listens to the others and connects to them. It returns when this node may take
// part.
func (p *peering) begin(ctx context.Context) error {
	c := p.core
	p.registerServices()
	p.n.export(p.collect)
	c.Members.Observe(p.followMembers)
	if err := p.introduce(ctx); err != nil {
		return err
	}
	p.link.Begin(c.Client)
	return nil
}

// stop ends the traffic with the other nodes, and waits for the handlers. The store has stopped.
// It does not wait for p.snapshots, because a tick may still add to that group.
func (p *peering) stop() {
	p.listening.Lock()
	p.cancel()
	p.listening.Unlock()
	p.link.Stop()
	if p.server != nil {
		p.server.Stop()
	}
	p.transport.Stop()
}
