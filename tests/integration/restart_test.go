package integration

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestLeaderKnownAtStart: a node that comes back serves when it knows the leader, so that a
// watch that requires one, as kube-apiserver's, goes on at once.
func TestLeaderKnownAtStart(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	for range 5 {
		n := c.Nodes[0]
		if n == c.Leader() {
			n = c.Nodes[1]
		}
		n.Kill()
		n.Restart()
		w := deadline.Receive(t, n.Client().Watch(clientv3.WithRequireLeader(t.Context()), "k", clientv3.WithCreatedNotify()))
		if err := w.Err(); err != nil {
			t.Fatalf("a watch at a node that has just begun to serve: %v", err)
		}
	}
}
