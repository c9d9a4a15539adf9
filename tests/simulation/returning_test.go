package simulation

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A node that has just returned is asked to write to a quiesced range whose last entries it has
// missed. It cannot win the election, and the others must not wait for their timeouts.
func TestWriteThroughAStaleReplicaElectsAnother(t *testing.T) {
	for victim := range 3 {
		w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, IdleTicks: 11})
		stale, other := w.nodes[victim], w.nodes[(victim+1)%3]
		w.put(t, other, "a")
		w.pass(t, 5*time.Second)
		must(t, stale.crashFor(20*time.Second, deathNoticed))
		w.pass(t, 3*time.Second)
		w.put(t, other, "a")
		w.until(t, 30*time.Second, "the node is back", func() bool { return !stale.down && stale.core.Router.Directory() != nil })
		if load := stale.core.NodeLoad(); !load.CatchingUp || len(load.LaggingRanges) != 1 {
			t.Errorf("node %d returns with %v", victim, load)
		}
		began := w.time.now
		w.put(t, stale, "a")
		if took := w.time.now - began; took > 400*time.Millisecond {
			t.Errorf("a write through node %d took %v of simulated time", victim, took)
		}
		w.until(t, time.Second, "the node has caught up", func() bool { return !stale.core.NodeLoad().CatchingUp })
	}
}

// After a restart or a redirect, a write may reach any replica of a quiesced range first.
func TestQuiescedReplicaCampaignsAtOnceForAWrite(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, IdleTicks: 11})
	w.put(t, w.nodes[0], "a")
	for _, n := range w.nodes {
		w.pass(t, 5*time.Second)
		d, answered := n.core.Router.Directory().Lookup([]byte("a")), false
		n.core.Ranges.Write(d.RangeId, d.Epoch, &mvcc.Request{Put: &pb.PutRequest{Key: []byte("a")}}, func(_ *mvcc.Result, a rangepb.WriteAnswer) {
			must(t, a.Err)
			answered = true
		})
		w.until(t, 400*time.Millisecond, "the write", func() bool { return answered })
	}
}
