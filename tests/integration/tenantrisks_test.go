package integration

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// refusal returns a check that a call is refused for exactly these flags, with a text in its message.
func refusal(t *testing.T, text string, flags ...risk.Flag) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		var got []risk.Flag
		for _, r := range risk.Refused(err) {
			got = append(got, r.Flag)
		}
		if !slices.Equal(slices.Compact(got), flags) || !strings.Contains(err.Error(), text) {
			t.Fatalf("got %v, want a refusal for %v that says %q", err, flags, text)
		}
	}
}

// putLeased puts a key with a new lease, and returns that.
func putLeased(t *testing.T, c *clientv3.Client, key string) clientv3.LeaseID {
	t.Helper()
	lease, err := c.Grant(t.Context(), 3600)
	must(t)(lease, err)
	revisionOfPut(t, c, key, clientv3.WithLease(lease.ID))
	return lease.ID
}

func TestAPrefixThatHasKeysNeedsConsent(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem(), Splits: []string{"/t/30/b"}}), t.Context()
	first := n.addTenant("first", "/t/30/")
	revisionOfPut(t, first, "a")
	revisionOfPut(t, first, "b")
	n.removeTenant("first", false)
	for _, prefix := range []string{"/t/30/", "/t/3"} {
		refusal(t, "2 keys", risk.AdoptKeys)(n.tenants().CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "next", Prefix: []byte(prefix), Users: []string{"v"}}))
	}
	outcome{t: t}.of(n.as("v").Get(ctx, "a")).is(rpctypes.ErrPermissionDenied)
	must(t)(n.tenants().CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "next", Prefix: []byte("/t/30/"), Users: []string{"v"}, AdoptKeys: true}))
	if got := seenBy(t, n.as("v")); got != "a b" {
		t.Errorf("with consent, the tenant has the keys %q", got)
	}
}

func TestANewTenantSeesNoDeletedKeys(t *testing.T) {
	t.Parallel()
	n, o, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), outcome{t: t}, t.Context()
	secret := revisionOfPut(t, n.root, "/a/secret")
	must(t)(n.root.Delete(ctx, "/a/secret"))
	a := n.addTenant("a", "/a/")
	o.of(a.Get(ctx, "secret", clientv3.WithRev(secret))).is(rpctypes.ErrCompacted)
	o.of(nil, new(deadline.Receive(t, a.Watch(ctx, "secret", clientv3.WithRev(secret)))).Err()).is(rpctypes.ErrCompacted)

	// The floor of a removed tenant binds its successor, although nothing is left above it.
	secret = revisionOfPut(t, a, "secret")
	must(t)(a.Delete(ctx, "secret"))
	revisionOfPut(t, n.root, "outside")
	n.removeTenant("a", false)
	o.of(n.addTenant("next", "/a/").Get(ctx, "secret", clientv3.WithRev(secret))).is(rpctypes.ErrCompacted)
}

func TestATenantOnAnUnusedPrefixCompactsNothing(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	first := revisionOfPut(t, n.root, "/old")
	revisionOfPut(t, n.root, "/z")
	n.addTenant("a", "/a/")
	check := func() {
		t.Helper()
		if got := seenBy(t, n.root, clientv3.WithRev(first)); got != "/old" {
			t.Errorf("root lists %q at revision %d", got, first)
		}
		if r := deadline.Receive(t, n.root.Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(first))); len(r.Events) != 2 {
			t.Errorf("root's watcher of all keys gets %v, %v", r.Events, r.Err())
		}
	}
	check()
	n.removeTenant("a", true)
	check()
}

func TestRolesThatReachATenantNeedConsent(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	n.permit(clientv3.PermRead, "/t/3", "/t/4")
	create := &adminpb.CreateTenantRequest{Name: "a", Prefix: []byte("/t/30/"), Users: []string{"v"}}
	refusal(t, `"u"`, risk.AllowExposedKeys)(n.tenants().CreateTenant(ctx, create))
	n.addTenant("beside", "/t/4")

	// The roles of a tenant's user have no effect, until it leaves.
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "beside", Users: []string{"u"}, SetUsers: true}))
	must(t)(n.tenants().CreateTenant(ctx, create))
	refusal(t, `"u"`, risk.AllowExposedKeys)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "beside", SetUsers: true}))
	refusal(t, `"u"`, risk.AllowExposedKeys)(n.tenants().RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: "beside", DeleteKeys: true}))
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "beside", SetUsers: true, AllowExposedKeys: true}))
}

func TestJoiningATenantEndsNoLeaseUnasked(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	n.permit(clientv3.PermReadWrite, "/u/", "/u0")
	u := n.as("u")
	lease := putLeased(t, u, "/u/key")
	own := &adminpb.CreateTenantRequest{Name: "u", Prefix: []byte("/u/"), Users: []string{"u"}}
	refusal(t, "1 key", risk.AdoptKeys, risk.AllowLostLeases)(n.tenants().CreateTenant(ctx, own))
	own.AdoptKeys = true
	refusal(t, "1 lease", risk.AllowLostLeases)(n.tenants().CreateTenant(ctx, own))
	refusal(t, `"u"`, risk.AllowLostLeases)(n.tenants().CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "b", Prefix: []byte("/b/"), Users: []string{"u"}}))
	n.addTenant("a", "/a/")
	refusal(t, `"u"`, risk.AllowLostLeases)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", Users: []string{"a", "u"}, SetUsers: true}))
	refusal(t, `"u"`, risk.AllowLostLeases)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", ReadOnlyUsers: []string{"u"}, SetReadOnly: true}))
	must(t)(u.KeepAliveOnce(ctx, lease))

	// A key counts whoever was granted its lease.
	must(t)(u.Revoke(ctx, lease))
	putLeased(t, n.root, "/u/key")
	refusal(t, "1 key", risk.AllowLostLeases)(n.tenants().CreateTenant(ctx, own))
	revisionOfPut(t, u, "/u/key")
	must(t)(n.tenants().CreateTenant(ctx, own))
}

func TestLeavingATenantEndsNoLeaseUnasked(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	a := n.addTenant("a", "/a/")
	setUsers := func(users ...string) (any, error) {
		return n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", Users: users, SetUsers: true})
	}
	lease := putLeased(t, a, "key")
	must(t)(setUsers("a", "v"))
	refusal(t, "1 lease", risk.AllowLostLeases)(setUsers("v"))
	refusal(t, `"a"`, risk.AllowLostLeases)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", ReadOnlyUsers: []string{"a"}, SetReadOnly: true}))
	refusal(t, "1 key", risk.AllowLostLeases)(n.tenants().RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: "a"}))
	must(t)(a.KeepAliveOnce(ctx, lease))
	must(t)(setUsers("a"))

	// The last user who may renew a lease need not be the one who was granted it.
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", Users: []string{"v"}, SetUsers: true, AllowLostLeases: true}))
	refusal(t, "1 lease", risk.AllowLostLeases)(setUsers())
	n.removeTenant("a", true)
	outcome{t: t}.of(setUsers()).is(errors.New("does not exist"))
}
