package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestThreeNodesAreOneEtcd: what is written through one node is read and watched through
// every other, in the same order and with the same revisions.
func TestThreeNodesAreOneEtcd(t *testing.T) {
	t.Parallel()
	checkOneEtcd(t, 3)
}

// TestNodesWithoutReplicasServeAll: of six nodes three have no replica of any range, and one
// none of the meta group. They
// read pieces of others, and their watches live of the feeds of others.
func TestNodesWithoutReplicasServeAll(t *testing.T) {
	t.Parallel()
	checkOneEtcd(t, 6)
}

func checkOneEtcd(t *testing.T, nodes int) {
	c := testcluster.StartCluster(t, nodes, testcluster.Options{Splits: []string{"b", "c"}})
	clients := make([]*clientv3.Client, len(c.Nodes))
	watches := make([]clientv3.WatchChan, len(c.Nodes))
	for i, n := range c.Nodes {
		clients[i] = n.Client()
		watches[i] = clients[i].Watch(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(2))
	}
	leader := c.Leader().Inside().Core().NodeID
	for i, n := range c.Nodes {
		status, err := clients[i].Status(t.Context(), n.Inside().ClientAddr())
		if err != nil || status.Leader != leader || status.Header.MemberId != n.Inside().Core().NodeID {
			t.Errorf("node %d says %v, %v; the leader is %x", i+1, status, err, leader)
		}
	}
	const puts = 30
	var last int64
	for i := range puts {
		resp, err := clients[i%nodes].Put(t.Context(), fmt.Sprintf("%c%d", 'a'+i%4, i), fmt.Sprint(i))
		if err != nil {
			t.Fatal(err)
		}
		if last != 0 && resp.Header.Revision != last+1 {
			t.Errorf("put %d has revision %d after %d", i, resp.Header.Revision, last)
		}
		last = resp.Header.Revision
		got, err := clients[(i+1)%nodes].Get(t.Context(), "", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		if got.Count != int64(i+1) || got.Header.Revision != last {
			t.Errorf("after put %d another node counts %d keys at revision %d", i, got.Count, got.Header.Revision)
		}
	}
	for i, w := range watches {
		seen := 0
		for seen < puts {
			resp, ok := deadline.ReceiveOK(t, w)
			if !ok || resp.Err() != nil {
				t.Fatalf("watch of node %d: %v", i+1, resp.Err())
			}
			for _, ev := range resp.Events {
				if string(ev.Kv.Value) != fmt.Sprint(seen) {
					t.Fatalf("node %d: event %d has the value %s", i+1, seen, ev.Kv.Value)
				}
				seen++
			}
		}
	}
}

// TestStopWithoutAMajority: where so few nodes are left that nobody can lead, one that stops
// does not wait for another to take over.
func TestStopWithoutAMajority(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 4, testcluster.Options{Configure: func(cfg *config.Config) { cfg.ElectionTimeout = 50 * time.Second }})
	if _, err := c.Nodes[0].Client().Put(t.Context(), "k", "v"); err != nil {
		t.Fatal(err)
	}
	leader := c.Leader()
	killed := 0
	for _, n := range c.Nodes {
		if n != leader && killed < 2 {
			n.Kill()
			killed++
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
	defer cancel()
	if err := leader.Inside().Close(ctx); err != nil {
		t.Error(err)
	}
	if ctx.Err() != nil {
		t.Error("the node waited for another one to take over")
	}
}

// TestAnyNodeHasALeaderMoved: each node is asked in turn to have each other lead, of those
// that have the range and of those that do not, and the new one leads when it has answered.
func TestAnyNodeHasALeaderMoved(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 4, testcluster.Options{})
	kv := c.Nodes[0].Client()
	for i, asked := range c.Nodes {
		for j, to := range c.Nodes {
			if _, err := kv.Put(t.Context(), "k", fmt.Sprint(i, j)); err != nil { // it must not sleep
				t.Fatal(err)
			}
			id := to.Inside().Core().NodeID
			_, err := adminpb.NewAdminClient(asked.Client().ActiveConnection()).TransferLeader(t.Context(),
				&adminpb.TransferLeaderRequest{RangeId: 1, NodeId: id})
			if to.Inside().Core().Ranges.Readers.Descriptor(1) == nil {
				if status.Code(err) != codes.FailedPrecondition {
					t.Errorf("node %d, which has no replica, shall lead: %v", j+1, err)
				}
				continue
			}
			if err != nil {
				t.Errorf("node %d is asked for node %d: %v", i+1, j+1, err)
				continue
			}
			if leads := to.Inside().Core().Ranges.Leads(); len(leads) != 1 || leads[0].RangeId != 1 {
				t.Errorf("node %d leads %v", j+1, leads)
			}
		}
	}
}
