package testcluster

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/cmd/config"
)

// Cluster is several nodes in the test's process, which talk to each other over gRPC.
type Cluster struct {
	// Nodes in the order of their names: n1, n2 and so on.
	Nodes []*Node

	tb           testing.TB
	opt          Options
	sockets, dir string
}

// patience is the election timeout of nodes that share a process. A busy machine may stand still
// for seconds, and an election that this causes leaves writes of which nobody knows the fate. A
// node that is killed is missed at once all the same, for its connections break.
const patience = 5 * time.Second

// StartCluster starts all nodes of a NewCluster, and makes the splits of opt.
func StartCluster(tb testing.TB, nodes int, opt Options) *Cluster {
	tb.Helper()
	c := NewCluster(tb, nodes, opt)
	// A node serves when most of them are there.
	c.Each(func(n *Node) { n.Restart() })
	if tb.Failed() {
		tb.FailNow()
	}
	if len(opt.Splits) > 0 {
		c.Nodes[0].Split(opt.Splits...)
	}
	return c
}

// NewCluster returns so many nodes, of which none runs yet. They connect to each other over
// Unix sockets: their addresses must be known before any of them runs, and a port that
// the system has chosen may be somebody else's by then. opt is for each node.
func NewCluster(tb testing.TB, nodes int, opt Options) *Cluster {
	tb.Helper()
	// A socket's path is short, and a test's directory may be long.
	sockets, err := os.MkdirTemp("", "hawser")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = os.RemoveAll(sockets) })
	c := &Cluster{tb: tb, opt: opt, sockets: sockets, dir: Dir(tb)}
	for range nodes {
		c.addNode(nodes, config.ClusterNew)
	}
	return c
}

// PeerURL returns the peer URL of the node that has, or will have, index i in Nodes.
func (c *Cluster) PeerURL(i int) string { return "unix://" + filepath.Join(c.sockets, fmt.Sprint(i+1)) }

// NewJoiner appends a node that does not run yet, with the flags to join the others.
func (c *Cluster) NewJoiner() *Node { return c.addNode(len(c.Nodes)+1, config.ClusterExisting) }

// addNode appends a node whose --initial-cluster names the first members nodes.
func (c *Cluster) addNode(members int, state string) *Node {
	i := len(c.Nodes)
	initial := make([]string, members)
	for m := range initial {
		initial[m] = fmt.Sprintf("n%d=%s", m+1, c.PeerURL(m))
	}
	own := c.opt
	own.Splits = nil
	own.Configure = func(cfg *config.Config) {
		cfg.Name = fmt.Sprintf("n%d", i+1)
		cfg.InitialCluster, cfg.InitialClusterState = strings.Join(initial, ","), state
		cfg.ListenPeerURLs = []url.URL{{Scheme: "unix", Path: strings.TrimPrefix(c.PeerURL(i), "unix://")}}
		cfg.InitialAdvertisePeerURLs = cfg.ListenPeerURLs
		cfg.ElectionTimeout = patience
		cfg.AcceptProxies = members > 1 // It would open the peer port of a single node.
		if c.opt.Configure != nil {
			c.opt.Configure(cfg)
		}
	}
	c.Nodes = append(c.Nodes, newNode(c.tb, own, filepath.Join(c.dir, fmt.Sprintf("n%d", i+1))))
	return c.Nodes[i]
}

// Each does something with all nodes, side by side.
func (c *Cluster) Each(do func(*Node)) {
	var all sync.WaitGroup
	for _, n := range c.Nodes {
		all.Go(func() { do(n) })
	}
	all.Wait()
}

// Leader is the node that has the sequencer, nil if none is known to lead.
func (c *Cluster) Leader() *Node {
	for _, n := range c.Nodes {
		if in := n.Inside(); in != nil && in.Core().Meta.Leader() == in.Core().NodeID {
			return n
		}
	}
	return nil
}
