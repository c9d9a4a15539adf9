package integration

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A node whose replicas cannot apply anything serves reads and watches from the others, and
// returns to its own replicas when they have caught up.
func TestLaggingNodeServesFromOtherReplicas(t *testing.T) {
	t.Parallel()
	gate := testcluster.NewGate()
	defer gate.Open()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: quickElections, Splits: []string{"m"}})
	leader, slow := restartBehind(c, gate)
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
	ranges := slow.Inside().Core().Keyspace.Ranges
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

// A split takes no revision, so a replica that has not applied it does not hold back the frontier.
// It cannot serve the new ranges either.
func TestNodeThatMissesASplitServesFromOtherReplicas(t *testing.T) {
	t.Parallel()
	for name, use := range map[string]func(t *testing.T, there, here *clientv3.Client, w clientv3.WatchChan){
		"watch": func(t *testing.T, there, _ *clientv3.Client, w clientv3.WatchChan) {
			if _, err := there.Put(t.Context(), "a", "left"); err != nil {
				t.Fatal(err)
			}
			wantEvent(t, w, "left")
		},
		"get": func(t *testing.T, _, here *clientv3.Client, _ clientv3.WatchChan) {
			if got, err := here.Get(bounded(t), "", clientv3.WithPrefix()); err != nil || got.Count != 1 {
				t.Errorf("get through the lagging node: %v, %v", got, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			gate := testcluster.NewGate()
			defer gate.Open()
			c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: quickElections})
			leader, slow := restartBehind(c, gate)
			there, here := leader.Client(), slow.Client()
			w := createdWatch(t.Context(), t, here, "", clientv3.WithPrefix())
			if _, err := there.Put(t.Context(), "z", "before"); err != nil {
				t.Fatal(err)
			}
			wantEvent(t, w, "before")
			ranges := slow.Inside().Core().Keyspace.Ranges
			testcluster.Wait(t, func() string { return "the local replica to serve" }, func() bool { return ranges.Arriving() == 0 })

			gate.Shut()
			leader.Split("m")
			use(t, there, here, w)

			gate.Open()
			testcluster.Wait(t, func() string { return "the local replicas to serve" }, func() bool { return ranges.Arriving() == 0 })
		})
	}
}

// restartBehind restarts a node other than the sequencer's, with its disk behind a gate.
func restartBehind(c *testcluster.Cluster, gate *testcluster.Gate) (leader, slow *testcluster.Node) {
	leader = c.Leader()
	slow = c.Nodes[slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n != leader })]
	slow.Close()
	slow.SetFS(gate.FS(vfs.Default))
	slow.Restart()
	return leader, slow
}
