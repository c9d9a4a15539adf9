package integration

import (
	"io"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A member without a meta replica answers like any other, also after a restart.
func TestMemberOutsideTheMetaGroupServes(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 6, testcluster.Options{Configure: quickElections})
	var outsider *testcluster.Node
	testcluster.Wait(t, func() string { return "a member outside the meta group" }, func() bool {
		i := slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool {
			core := n.Inside().Core()
			return core.Meta.SecondHand() && core.Admission.OnRecord()
		})
		if i >= 0 {
			outsider = c.Nodes[i]
		}
		return i >= 0
	})
	outsider.Close()
	outsider.Restart()

	ctx, client := bounded(t), outsider.Client()
	lease, err := client.Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	put, err := client.Put(ctx, "k", "v", clientv3.WithLease(lease.ID))
	if err != nil {
		t.Fatal(err)
	}
	leader := c.Leader().Inside().Core()
	status, err := client.Status(ctx, client.Endpoints()[0])
	if err != nil || status.Leader != leader.NodeID || status.RaftTerm != leader.Meta.Term() || status.RaftIndex <= uint64(put.Header.Revision) {
		t.Errorf("status: %v, %v", status, err)
	}
	if list, err := client.MemberList(ctx); err != nil || len(list.Members) != len(c.Nodes) {
		t.Errorf("members: %v, %v", list, err)
	}
	if code, body := probe(t, "tcp", outsider.Inside().ClientAddr(), "GET", "/readyz", ""); code != 200 {
		t.Errorf("/readyz: %d %s", code, body)
	}
	snapshot, err := client.SnapshotWithVersion(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Snapshot.Close()
	if size, err := io.Copy(io.Discard, snapshot.Snapshot); size == 0 || err != nil {
		t.Errorf("a snapshot of %d bytes: %v", size, err)
	}
}
