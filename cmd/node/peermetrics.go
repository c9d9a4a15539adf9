package node

import (
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/peernet/route"
)

// collect exports the members that a node knows, and the state and the traffic of its Raft connections.
func (p *peering) collect(s logging.Samples) {
	self, list := placementpb.NodeID(p.core.NodeID).String(), p.core.Members.List()
	known := func(node uint64, isMember bool) {
		s.Flag("etcd_network_known_peers", "Members as this node knows them, itself included. 1 for a member, 0 for a removed one.", isMember,
			"Local", self, "Remote", placementpb.NodeID(node).String())
	}
	for _, m := range list.GetNodes() {
		known(m.NodeId, true)
	}
	for _, node := range list.GetHeader().GetRemoved() {
		known(node, false)
	}
	for _, node := range p.transport.Peers() {
		stats, ok := p.transport.Stats(node)
		if !ok {
			continue // removed meanwhile
		}
		peer := placementpb.NodeID(node).String()
		s.Flag("etcd_network_active_peers", "Whether Raft messages reach a peer. 1 if they do, 0 otherwise.", stats.Up, "Local", self, "Remote", peer)
		s.Counter("etcd_network_peer_sent_bytes_total", "Bytes of Raft messages and snapshots sent to a peer.", float64(stats.Bytes+stats.SnapshotBytes), "To", peer)
		s.Counter("etcd_network_peer_received_bytes_total", "Bytes of Raft messages and snapshots received from a peer.", float64(stats.ReceivedBytes), "From", peer)
		s.Counter("hawser_peer_sent_raft_messages_total", "Raft messages of all groups sent to a peer.", float64(stats.Messages), "peer", peer)
	}
	for node, r := range p.transport.Routes() {
		s.Flag("hawser_peer_relayed", "Whether traffic to a peer goes through a third node because the direct link is down. 1 if it does, 0 otherwise.",
			r.Kind == route.Relayed, "peer", placementpb.NodeID(node).String())
	}
}
