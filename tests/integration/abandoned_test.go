package integration

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Requests that time out on a node without a quorum have no effect once the quorum is back.
func TestAbandonedRequestsAreNotSentLater(t *testing.T) {
	const limit = 200 * time.Millisecond
	c := testcluster.StartCluster(t, 3, testcluster.Options{
		Configure: quickElections,
	})
	survivor := follower(t, c)
	client := survivor.Client()
	put, err := client.Put(t.Context(), "k", "v")
	if err != nil {
		t.Fatal(err)
	}
	lease, err := client.Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	others := killOthers(c, survivor)
	core := survivor.Inside().Core()
	testcluster.Wait(t, func() string { return "the session to end" }, func() bool {
		_, _, established := core.Client.Session()
		return !established
	})

	conn := client.ActiveConnection()
	for name, request := range map[string]func(context.Context) error{
		"role add": func(ctx context.Context) error { _, err := client.RoleAdd(ctx, "r"); return err },
		"compact":  func(ctx context.Context) error { _, err := client.Compact(ctx, put.Header.Revision); return err },
		"put":      func(ctx context.Context) error { _, err := client.Put(ctx, "k", "abandoned"); return err },
		"grant":    func(ctx context.Context) error { _, err := client.Grant(ctx, 3600); return err },
		"revoke":   func(ctx context.Context) error { _, err := client.Revoke(ctx, lease.ID); return err },
		"split": func(ctx context.Context) error {
			_, err := adminpb.NewAdminClient(conn).SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte("m")}})
			return err
		},
		"alarm": func(ctx context.Context) error {
			_, err := pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1})
			return err
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		if err := request(ctx); err == nil {
			t.Errorf("%s succeeded without a quorum", name)
		}
		cancel()
	}
	testcluster.Wait(t, func() string { return "the requests to end" }, func() bool { return core.Router.Pending() == 0 })

	others.Each((*testcluster.Node).Restart)
	// This change follows whatever the node had kept.
	if _, err := client.RoleAdd(t.Context(), "r"); err != nil {
		t.Errorf("role add: %v", err)
	}
	if _, err := client.Get(t.Context(), "k", clientv3.WithRev(put.Header.Revision-1)); err != nil {
		t.Errorf("read below the abandoned compaction: %v", err)
	}
	if got, err := client.Get(t.Context(), "k"); err != nil || string(got.Kvs[0].Value) != "v" {
		t.Errorf("get: %v, %v; want the value from before", got, err)
	}
	if list, err := client.Leases(t.Context()); err != nil || len(list.Leases) != 1 || list.Leases[0].ID != lease.ID {
		t.Errorf("leases: %v, %v; want only %x", list, err, lease.ID)
	}
	if list, err := client.AlarmList(t.Context()); err != nil || len(list.Alarms) != 0 {
		t.Errorf("alarms: %v, %v; want none", list, err)
	}
	if ranges := core.Router.Directory().Len(); ranges != 1 {
		t.Errorf("%d ranges, want 1", ranges)
	}
}

// follower returns a node that does not run the sequencer.
func follower(t *testing.T, c *testcluster.Cluster) *testcluster.Node {
	t.Helper()
	if c.Leader() == c.Nodes[0] {
		return c.Nodes[1]
	}
	return c.Nodes[0]
}
