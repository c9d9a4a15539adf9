package integration

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestReadOnlyUserChangesNothingOfItsTenant(t *testing.T) {
	t.Parallel()
	n := startWithAuth(t, testcluster.Options{FS: vfs.NewMem()})
	o, ctx := outcome{t: t}, t.Context()
	a, u := n.addTenant("a", "/a/"), n.as("u")
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", ReadOnlyUsers: []string{"u"}, SetReadOnly: true}))
	lease, err := a.Grant(ctx, 3600)
	must(t)(lease, err)
	revision := revisionOfPut(t, a, "k", clientv3.WithLease(lease.ID))

	denied := rpctypes.ErrPermissionDenied
	o.of(u.Put(ctx, "k", "v")).is(denied)
	o.of(u.Delete(ctx, "k")).is(denied)
	o.of(u.Txn(ctx).Else(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("x", "")}, nil)).Commit()).is(denied)
	o.of(u.Grant(ctx, 60)).is(denied)
	o.of(u.KeepAliveOnce(ctx, lease.ID)).is(denied)
	o.of(u.Revoke(ctx, lease.ID)).is(denied)
	o.of(u.Compact(ctx, revision)).is(denied)

	must(t)(u.Txn(ctx).Then(clientv3.OpGet("k")).Commit())
	must(t)(u.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()))
	must(t)(u.Leases(ctx))
	must(t)(u.Status(ctx, u.Endpoints()[0]))
	if r := deadline.Receive(t, u.Watch(ctx, "k", clientv3.WithRev(revision))); len(r.Events) != 1 || seenBy(t, u) != "k" {
		t.Errorf("the reader got %v, %v and lists %q", r.Events, r.Err(), seenBy(t, u))
	}

	// A user who has left does not return as a reader.
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", Users: []string{"a"}, SetUsers: true}))
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", Users: []string{"a", "u"}, SetUsers: true}))
	must(t)(u.Put(ctx, "k", "v"))
}
