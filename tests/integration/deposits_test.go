package integration

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A deposit that fails goes unnoticed by clients, so this test reads the log. Each member's
// transaction deletes an interval, which keeps it from being delegated to the leaders' node.
func TestEveryMemberDepositsLargeValues(t *testing.T) {
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	c.Nodes[0].Split("m")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i, n := range c.Nodes {
		client, value := n.Client(), testcluster.Incompressible(16<<10+i)
		left, right := fmt.Sprint("a", i), fmt.Sprint("z", i)
		// A leader may move.
		for deposited := false; !deposited; {
			put, err := client.Txn(ctx).Then(clientv3.OpPut(left, string(value)), clientv3.OpPut(right, string(value)), clientv3.OpDelete("b", clientv3.WithPrefix())).Commit()
			if err != nil {
				t.Fatalf("member %d has deposited nothing: %v", i, err)
			}
			got, err := client.Get(ctx, right)
			if err != nil || len(got.Kvs) != 1 || !bytes.Equal(got.Kvs[0].Value, value) || got.Kvs[0].ModRevision != put.Header.Revision {
				t.Fatalf("member %d does not read the value of revision %d: %v", i, put.Header.Revision, err)
			}
			deposited = loggedAsReference(t, n, right, put.Header.Revision)
		}
	}
}

// loggedAsReference reports whether a node's log of a key's range has a reference at a revision.
func loggedAsReference(t *testing.T, n *testcluster.Node, key string, revision int64) bool {
	t.Helper()
	core := n.Inside().Core()
	view := core.DB.NewSnapshot()
	defer view.Close()
	log, err := raftlog.Load(view, core.Router.Directory().Lookup([]byte(key)).RangeId)
	if err != nil {
		t.Fatal(err)
	}
	first, _ := log.FirstIndex()
	last, _ := log.LastIndex()
	if first > last {
		return false
	}
	entries, err := log.Entries(first, last+1, math.MaxUint64)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		commands, _ := replica.DecodeEntry(e.GetTerm(), e.GetData()) // A change of replicas has none.
		for _, command := range commands {
			if command.Revision == revision && deposit.IsReference(command.Effects) {
				return true
			}
		}
	}
	return false
}
