package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

var descKnownPeers = prometheus.NewDesc("etcd_network_known_peers",
	"Members as this node knows them, itself included. 1 for a member, 0 for a removed one.", []string{"Local", "Remote"}, nil)

// memberCollector exports a node's view of the members.
type memberCollector struct {
	nodeID  uint64
	members *membership.View
}

func (memberCollector) Describe(descs chan<- *prometheus.Desc) { descs <- descKnownPeers }

func (c memberCollector) Collect(metrics chan<- prometheus.Metric) {
	known := func(node uint64, value float64) {
		metrics <- prometheus.MustNewConstMetric(descKnownPeers, prometheus.GaugeValue, value,
			placementpb.NodeID(c.nodeID).String(), placementpb.NodeID(node).String())
	}
	list := c.members.List()
	for _, m := range list.GetNodes() {
		known(m.NodeId, 1)
	}
	for _, node := range list.GetHeader().GetRemoved() {
		known(node, 0)
	}
}
