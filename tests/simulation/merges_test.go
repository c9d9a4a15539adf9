package simulation

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// newMergeWorld returns a calm cluster with range 1 up to "m", and range 2.
func newMergeWorld(t *testing.T, plant Plant) *calm {
	w, err := newWorld(Options{
		Seed: 1, Nodes: 3, Shards: 2, Merges: true, Plant: plant, Boundaries: [][]byte{[]byte("m")},
		Network: NetworkOptions{MinDelay: time.Millisecond, MaxDelay: time.Millisecond},
	})
	must(t, err)
	t.Cleanup(func() { must(t, w.close()) })
	c := &calm{world: w, syncing: map[[2]int]bool{}}
	must(t, c.until("the start", 10*time.Second, func() bool { return w.nodes[0].core.Router.Directory() != nil }))
	must(t, c.pass(time.Second)) // for the cluster version
	return c
}

// await starts something on the first node, and waits for its end.
func (c *calm) await(t *testing.T, start func(n *simNode, done func(error))) {
	t.Helper()
	ended := false
	start(c.nodes[0], func(err error) { must(t, err); ended = true })
	must(t, c.until("a request", 10*time.Second, func() bool { return ended }))
}

func (c *calm) putLeased(t *testing.T, key string, lease int64) {
	t.Helper()
	c.await(t, func(n *simNode, done func(error)) {
		n.core.Router.Start(&mvcc.Request{Put: &pb.PutRequest{Key: []byte(key), Lease: lease}}, func(f func()) { f() }, func(_ *mvcc.Result, err error) { done(err) })
	})
}

func (c *calm) merge() error {
	c.nodes[0].askMerge(1, 2)
	return c.until("the merge", 5*time.Second, func() bool { return c.nodes[2].core.Ranges.Readers.Known(2) == nil })
}

// With 1 ms messages and 2 ms fsyncs, writers to both ranges wait for a few round trips.
func TestMergeOfBusyRangesIsHardlyFelt(t *testing.T) {
	c := newMergeWorld(t, NoPlant)
	c.probe(c.nodes[0], "a")
	c.probe(c.nodes[1], "x")
	c.probe(c.nodes[2], "b", "y")
	must(t, c.until("leaders", 10*time.Second, func() bool { return len(c.leaders()) == 2 }))
	must(t, c.pass(100*time.Millisecond))
	c.felt()
	must(t, errors.Join(c.merge(), c.pass(200*time.Millisecond)))
	longest, _, errs := c.felt()
	t.Logf("the slowest write took %v", longest)
	if longest > 100*time.Millisecond || len(errs) > 0 {
		t.Errorf("a write took %v; errors: %v", longest, errs)
	}
}

func TestMergeWaitsForEveryReplica(t *testing.T) {
	for plant, want := range map[Plant]string{NoPlant: "the merge", MergedOnMajority: "merge lacks the data of range 2"} {
		c := newMergeWorld(t, plant)
		c.putLeased(t, "x", 0)
		if at := c.leaders()[2]; at != 0 {
			c.await(t, func(first *simNode, done func(error)) { c.nodes[at].core.Ranges.Leaders.Transfer(2, first.id(), done) })
		}
		c.merger.lagsUntil[[2]uint64{3, 2}] = math.MaxInt64
		c.putLeased(t, "x", 0)
		if err := c.merge(); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("bug %q: %v", plant, err)
		}
		if plant == NoPlant {
			c.putLeased(t, "y", 0)
			clear(c.merger.lagsUntil)
			must(t, c.merge())
		}
	}
}

func TestNoKeyOutlivesItsLeaseAfterAMerge(t *testing.T) {
	for plant, want := range map[Plant]int64{NoPlant: 0, LeasePairByRangeID: 1} {
		c := newMergeWorld(t, plant)
		c.await(t, func(n *simNode, done func(error)) {
			n.core.Client.GrantLease("", 0, 1, 1000, func(_ *placementpb.LeaseAnswer, err error) { done(err) })
		})
		c.leases.known = []*simLease{{id: 1, until: time.Hour}}
		c.putLeased(t, "a", 1)
		must(t, c.merge())
		c.putLeased(t, "x", 1)
		c.await(t, func(n *simNode, done func(error)) {
			n.core.Router.StartRevoke(placementpb.Unchecked, 1, func(f func()) { f() }, done)
		})
		must(t, c.pass(100*time.Millisecond))
		if left, err := c.nodes[0].core.MVCC.Latest().Count(nil, nil); err != nil || left != want {
			t.Errorf("bug %q: %d keys outlive the lease, want %d: %v", plant, left, want, err)
		}
	}
}
