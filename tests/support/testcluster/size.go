package testcluster

import (
	"net/url"
	"os"
	"strconv"
	"sync"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
)

// ClusterSize is the value of HAWSER_TEST_NODES, 1 by default. Above 1, Start and StartProcess
// return the first node of a cluster, so that a test written for one node runs on several.
func ClusterSize(tb testing.TB) int {
	tb.Helper()
	text := os.Getenv("HAWSER_TEST_NODES")
	if text == "" {
		return 1
	}
	nodes, err := strconv.Atoi(text)
	if err != nil || nodes < 1 {
		tb.Fatalf("HAWSER_TEST_NODES=%s: set it to a number of nodes", text)
	}
	return nodes
}

// withClusterTiming undoes a short election timeout that was chosen for a node without peers.
func withClusterTiming(opt Options) Options {
	configure := opt.Configure
	opt.Configure = func(c *config.Config) {
		heartbeat := c.HeartbeatInterval
		if configure != nil {
			configure(c)
		}
		c.HeartbeatInterval, c.ElectionTimeout = heartbeat, patience
	}
	return opt
}

// membership is a Process's place in a cluster whose other nodes run in the test's process.
type membership struct {
	Name, InitialCluster string
	PeerURLs             []url.URL
}

func (m *membership) configure(c *config.Config) {
	c.Name, c.InitialCluster, c.ElectionTimeout = m.Name, m.InitialCluster, patience
	c.ListenPeerURLs, c.InitialAdvertisePeerURLs = m.PeerURLs, m.PeerURLs
}

// startPeers begins to start the other nodes of a Process's cluster; started waits for them.
// member is nil if the Process is alone.
func startPeers(tb testing.TB, opt ProcessOptions) (member *membership, started func()) {
	tb.Helper()
	nodes := ClusterSize(tb)
	if nodes == 1 {
		return nil, func() {}
	}
	c := NewCluster(tb, nodes, Options{Configure: func(c *config.Config) { c.MaxRequestBytes = opt.MaxRequestBytes }})
	var first config.Config
	c.Nodes[0].opt.Configure(&first)
	var starting sync.WaitGroup
	for _, n := range c.Nodes[1:] {
		starting.Go(n.Restart)
	}
	return &membership{first.Name, first.InitialCluster, first.ListenPeerURLs}, starting.Wait
}
