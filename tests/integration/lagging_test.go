package integration

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/testcluster"
)

// A node whose replicas cannot apply anything serves reads and watches from the others, and
// returns to its own replicas when they have caught up.
func TestLaggingNodeServesFromOtherReplicas(t *testing.T) {
	t.Parallel()
	gate := testcluster.NewGate()
	defer gate.Open()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: quickElections, Splits: []string{"m"}})
	leader := c.Leader()
	slow := c.Nodes[slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n != leader })]
	slow.Close()
	slow.SetFS(gate.FS(vfs.Default))
	slow.Restart()
	there, here := leader.Client(), slow.Client()
	w := createdWatch(t.Context(), t, here, "", clientv3.WithPrefix())

	gate.Shut()
	for i, key := range []string{"a", "z", "a"} {
		value := fmt.Sprint(i)
		put, err := there.Put(t.Context(), key, value)
		if err != nil {
			t.Fatal(err)
		}
		got, err := here.Get(bounded(t), key)
		if err != nil || len(got.Kvs) != 1 || got.Kvs[0].ModRevision != put.Header.Revision {
			t.Fatalf("get %q through the lagging node: %v, %v", key, got, err)
		}
		wantEvent(t, w, value)
	}
	ranges := slow.Inside().Core().Cluster.Ranges
	if n := ranges.Arriving(); n != 2 {
		t.Errorf("%d ranges are served by other nodes, want 2", n)
	}

	gate.Open()
	testcluster.Wait(t, func() string { return "the local replicas to serve" }, func() bool { return ranges.Arriving() == 0 })
	if _, err := there.Put(t.Context(), "z", "last"); err != nil {
		t.Fatal(err)
	}
	wantEvent(t, w, "last")
	killOthers(c, slow)
	if got, err := here.Get(bounded(t), "", clientv3.WithPrefix(), clientv3.WithSerializable()); err != nil || got.Count != 2 {
		t.Errorf("serializable read without quorum: %v, %v", got, err)
	}
}
