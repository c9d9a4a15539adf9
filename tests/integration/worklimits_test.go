package integration

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Each call here is small and has a small response, but its work uses up the limit of a minute or more.
func TestLimitsCountWork(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	requests, bytes := &adminpb.Limit{RequestsPerSecond: new(int64(1))}, &adminpb.Limit{BytesPerSecond: new(int64(1000))}
	var gets []clientv3.Op
	for range 100 {
		gets = append(gets, clientv3.OpGet("absent"))
	}
	all, none := clientv3.WithPrefix(), clientv3.WithMinModRev(1<<40)
	for name, tc := range map[string]struct {
		limit *adminpb.Limit
		keys  int
		op    clientv3.Op
	}{
		"operations":        {requests, 0, clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpTxn(nil, gets, nil)}, nil)},
		"filtered-keys":     {requests, 6000, clientv3.OpGet("k", all, none)},
		"deleted-keys":      {requests, 6000, clientv3.OpDelete("k", all)},
		"compared-keys":     {requests, 6000, clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Version("k"), ">", 0).WithPrefix()}, []clientv3.Op{clientv3.OpPut("x", "")}, nil)},
		"keys-of-a-write":   {requests, 6000, clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpGet("k", all, none), clientv3.OpPut("x", "")}, nil)},
		"sorted-values":     {bytes, 0, clientv3.OpGet("large", all, none, clientv3.WithLimit(1), clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend))},
		"kept-value":        {bytes, 0, clientv3.OpPut("large", "", clientv3.WithIgnoreValue())},
		"kept-value-in-txn": {bytes, 0, clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("large", "", clientv3.WithIgnoreValue())}, nil)},
	} {
		c := n.addTenant(name, "/"+name+"/")
		must(t)(c.Put(ctx, "large", strings.Repeat("v", 200_000)))
		for i := 0; i < tc.keys; i += 120 {
			var puts []clientv3.Op
			for j := range 120 {
				puts = append(puts, clientv3.OpPut(fmt.Sprint("k", i+j), ""))
			}
			must(t)(c.Txn(ctx).Then(puts...).Commit())
		}
		must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: name, Limit: tc.limit}))
		must(t)(c.Do(ctx, tc.op))
		limiter := &n.Inside().Core().Policy.Limiter
		if limiter.Rate("\xff"+name).Admit(time.Now().Add(20*time.Second), 0) {
			t.Errorf("%s: the work is paid off within 20 s", name)
		}
	}
}

func TestEveryCallOfATenantCounts(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	a, o := n.addTenant("a", "/a/"), outcome{t: t}
	conn, token := n.Client().ActiveConnection(), withToken(t, a)
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", Limit: &adminpb.Limit{BytesPerSecond: new(int64(1))}}))
	must(t)(a.Put(ctx, "k", strings.Repeat("v", 10_000)))
	o.of(pb.NewMaintenanceClient(conn).Status(token, &pb.StatusRequest{})).is(rpctypes.ErrTooManyRequests)
	o.of(pb.NewClusterClient(conn).MemberList(token, &pb.MemberListRequest{})).is(rpctypes.ErrTooManyRequests)
	snapshot, err := pb.NewMaintenanceClient(conn).Snapshot(token, &pb.SnapshotRequest{})
	must(t)(snapshot, err)
	o.of(snapshot.Recv()).is(rpctypes.ErrTooManyRequests)

	// These two are `etcdctl endpoint health`.
	must(t)(a.Get(ctx, "health"))
	must(t)(a.AlarmList(ctx))
	must(t)(n.root.Status(ctx, a.Endpoints()[0]))
}

func TestStreamsArePacedByTheByteLimit(t *testing.T) {
	t.Parallel()
	const perSecond, values = 1 << 20, 3
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	for name, receive := range map[string]func(*clientv3.Client){
		"watch": func(c *clientv3.Client) {
			watch := c.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithRev(n.tenant("watch").Compacted+1))
			for events := 0; events < values; {
				r := deadline.Receive(t, watch)
				must(t)(nil, r.Err())
				events += len(r.Events)
			}
		},
		"snapshot": func(c *clientv3.Client) {
			snapshot, err := c.SnapshotWithVersion(ctx)
			must(t)(snapshot, err)
			must(t)(io.Copy(io.Discard, snapshot.Snapshot))
		},
	} {
		c := n.addTenant(name, "/"+name+"/")
		putMegabytes(t, c, "k", values)
		must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: name, Limit: &adminpb.Limit{BytesPerSecond: new(int64(perSecond))}}))
		began := time.Now()
		receive(c)
		// What was not waited for is still owed.
		rate := n.Inside().Core().Policy.Limiter.Rate("\xff" + name)
		if rate.Admit(began, 0) && rate.PauseEvents(began) == 0 && time.Since(began) < (values-1)*time.Second {
			t.Errorf("%s: %d MiB came in %v", name, values, time.Since(began))
		}
	}
}
