package costs

import (
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/tests/costs/meter"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// batchKeys are written in one revision.
const batchKeys = 50

// shape is what a store has many of. Each also has one batch of live keys in the middle, written first.
type shape struct {
	name string
	dead bool
	fill func(c *cluster, keys int)
}

var shapes = []shape{
	{"live", false, func(c *cluster, keys int) {
		for first := 0; first < keys; first += batchKeys {
			c.putBatch(spread(first))
		}
		for id := range keys / 10 {
			c.grant(int64(1000 + id))
		}
	}},
	{"deleted", true, func(c *cluster, keys int) {
		for first := 0; first < keys; first += batchKeys {
			c.putBatch(spread(first))
			c.deleteBatch(spread(first))
		}
	}},
	{"recreated", true, func(c *cluster, keys int) {
		for first := 0; first < keys; first += batchKeys {
			c.putBatch(spread(first % (2 * batchKeys)))
			c.deleteBatch(spread(first % (2 * batchKeys)))
		}
	}},
}

// spread returns the prefix of a batch. Batches alternate between the two sides of the middle.
func spread(first int) string { return fmt.Sprintf("t/k/%c%06d/", "az"[first/batchKeys%2], first) }

// cluster is a member with a filled store, and a proxy for which all ranges are remote.
type cluster struct {
	t             *testing.T
	all           *testcluster.Cluster
	node          *testcluster.Node
	member, proxy *clientv3.Client
	// tokens are by user.
	tokens map[string]string
	// variables are those of testdata/measured.txt.
	variables map[string]any
}

func startCluster(t *testing.T, s shape, keys int) *cluster {
	opt := testcluster.Options{
		Splits: []string{"t/k/m25"},
		Configure: func(c *config.Config) {
			c.BcryptCost = 4
			c.AcceptProxies = true
		},
		Tune: func(c *node.CoreConfig) {
			c.MVCC.Counts.RunKeys = 16
			c.MVCC.Counts.PageRuns = 32
			c.MVCC.CompactionWindow = 256
			c.ScrubInterval = 0 // it would add to whatever runs beside it
			c.Materialiser.StepKeys = 100
			c.Materialiser.Pause = -1
			c.Router.SpanKeys = 200
			c.Limits.MaxDeletedKeys = 200
			c.Limits.MaxEvaluationRows = 200
		},
	}
	c := &cluster{t: t, all: testcluster.StartCluster(t, 1, opt), tokens: map[string]string{}, variables: map[string]any{}}
	c.node = c.all.Nodes[0]
	c.member = c.node.Client()
	c.variables["member"] = c.node.Inside().Core().NodeID
	c.grant(1)
	c.putBatch("t/k/m")
	c.variables["first"] = c.variables["now"]
	s.fill(c, keys)
	c.variables["filled"] = c.variables["now"]
	c.proxy = testcluster.StartProxy(t, opt, c.all.PeerURL(0)).Client()
	c.must(c.node.Inside().Core().DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	c.awaitQuiet()
	return c
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) grant(lease int64) {
	_, err := pb.NewLeaseClient(c.member.ActiveConnection()).LeaseGrant(c.t.Context(), &pb.LeaseGrantRequest{ID: lease, TTL: 100_000})
	c.must(err)
}

func (c *cluster) putBatch(prefix string) {
	var puts []clientv3.Op
	for i := range batchKeys {
		puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s%02d", prefix, i), strings.Repeat("v", 100), clientv3.WithLease(1)))
	}
	resp, err := c.member.Txn(c.t.Context()).Then(puts...).Commit()
	c.must(err)
	c.variables["now"] = resp.Header.Revision
}

func (c *cluster) deleteBatch(prefix string) {
	resp, err := c.member.Delete(c.t.Context(), prefix, clientv3.WithPrefix())
	c.must(err)
	c.variables["now"] = resp.Header.Revision
}

// awaitQuiet returns when the tasks that run each second have run, and have found little to do.
func (c *cluster) awaitQuiet() {
	const tick, quietTicks, quietSteps, maxTicks = 100 * time.Millisecond, 12, 5000, 1200
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	quiet := 0
	for range maxTicks {
		before := meter.Total()
		<-ticker.C
		quiet++
		if meter.Total()-before > quietSteps || c.node.Inside().Core().MVCC.PendingSpans() > 0 {
			quiet = 0
		}
		if quiet == quietTicks {
			return
		}
	}
	c.t.Fatalf("the node never becomes quiet: %v", meter.Read().Steps)
}

func (c *cluster) blocksRead() int64 {
	cache := c.node.Inside().Core().DB.Metrics().BlockCache
	return cache.Hits + cache.Misses
}

// measure runs one operation.
func (c *cluster) measure(o operation) cost {
	blocks := c.blocksRead()
	meter.Reset()
	switch o.name {
	case "idle":
	case "restart":
		c.node.Close()
		c.node.Restart()
		blocks = 0
	case "join":
		_, err := c.member.MemberAddAsLearner(c.t.Context(), []string{c.all.PeerURL(1)})
		c.must(err)
		joiner := c.all.NewJoiner()
		joiner.Restart()
		want := c.node.Inside().Core().LiveKeys()
		testcluster.Wait(c.t, func() string { return "the new member's copy" }, func() bool {
			c.awaitQuiet()
			return joiner.Inside().Core().LiveKeys() >= want
		})
	default:
		if err := c.call(o); err != nil {
			c.t.Errorf("%v: %v", o, err)
		}
	}
	if o.background {
		c.awaitQuiet()
	}
	return cost{meter.Read(), c.blocksRead() - blocks}
}
