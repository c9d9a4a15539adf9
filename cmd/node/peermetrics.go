package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/transport"
)

var (
	descActivePeers = prometheus.NewDesc("etcd_network_active_peers",
		"Whether Raft messages reach a peer. 1 if they do, 0 otherwise.", []string{"Local", "Remote"}, nil)
	descPeerSent = prometheus.NewDesc("etcd_network_peer_sent_bytes_total",
		"Bytes of Raft messages and snapshots sent to a peer.", []string{"To"}, nil)
	descPeerReceived = prometheus.NewDesc("etcd_network_peer_received_bytes_total",
		"Bytes of Raft messages and snapshots received from a peer.", []string{"From"}, nil)
	descPeerMessages = prometheus.NewDesc("hawser_peer_sent_raft_messages_total",
		"Raft messages of all groups sent to a peer.", []string{"peer"}, nil)
)

// peerCollector exports the state and the traffic of a node's Raft connections.
type peerCollector struct {
	self      uint64
	transport *transport.Transport
}

func (peerCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- descActivePeers
	descs <- descPeerSent
	descs <- descPeerReceived
	descs <- descPeerMessages
}

func (c peerCollector) Collect(metrics chan<- prometheus.Metric) {
	for _, node := range c.transport.Peers() {
		stats, ok := c.transport.Stats(node)
		if !ok {
			continue // removed meanwhile
		}
		peer, active := placementpb.NodeID(node).String(), 0.0
		if stats.Up {
			active = 1
		}
		metrics <- prometheus.MustNewConstMetric(descActivePeers, prometheus.GaugeValue, active, placementpb.NodeID(c.self).String(), peer)
		metrics <- prometheus.MustNewConstMetric(descPeerSent, prometheus.CounterValue, float64(stats.Bytes+stats.SnapshotBytes), peer)
		metrics <- prometheus.MustNewConstMetric(descPeerReceived, prometheus.CounterValue, float64(stats.ReceivedBytes), peer)
		metrics <- prometheus.MustNewConstMetric(descPeerMessages, prometheus.CounterValue, float64(stats.Messages), peer)
	}
}
