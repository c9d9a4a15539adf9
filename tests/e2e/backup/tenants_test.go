package backup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// withTenants is a node with the tenants a and b. Each has a user of its name, a lease, and a key
// with it. Before a was created, its prefix had a key that was deleted, and one with root's lease.
type withTenants struct {
	*testcluster.Node
	t          *testing.T
	root, a, b *clientv3.Client
}

func startWithTenants(t *testing.T) *withTenants {
	return addTenants(t, newHawser(t, 1, 0).start().Nodes[0])
}

func addTenants(t *testing.T, n *testcluster.Node) *withTenants {
	ctx := t.Context()
	testcluster.Wait(t, func() string { return "the first cut" }, func() bool { return n.Inside().Core().Version.Known() })
	c := n.Client()
	for _, user := range []string{"root", "a", "b"} {
		must(c.UserAdd(ctx, user, user))(t)
	}
	must(c.Put(ctx, "/a/inherited", "v", clientv3.WithLease(must(c.Grant(ctx, leaseTTL))(t).ID)))(t)
	must(c.Put(ctx, "/a/predecessor", "v"))(t)
	must(c.Delete(ctx, "/a/predecessor"))(t)
	must(c.UserGrantRole(ctx, "root", "root"))(t)
	must(c.AuthEnable(ctx))(t)
	w := &withTenants{Node: n, t: t, root: dial(t, address(n), "root")}
	w.create("a")
	w.create("b")
	w.a, w.b = dial(t, address(n), "a"), dial(t, address(n), "b")
	for _, c := range []*clientv3.Client{w.a, w.b} {
		must(c.Put(ctx, "key", "of "+c.Username, clientv3.WithLease(must(c.Grant(ctx, leaseTTL))(t).ID)))(t)
	}
	return w
}

func (w *withTenants) create(name string, users ...string) {
	if users == nil {
		users = []string{name}
	}
	must(adminpb.NewTenantsClient(w.root.ActiveConnection()).CreateTenant(w.t.Context(),
		&adminpb.CreateTenantRequest{Name: name, Prefix: []byte("/" + name + "/"), Users: users, RetentionSeconds: 777, AdoptKeys: true, AllowLostLeases: true}))(w.t)
}

func (w *withTenants) cluster() online.Cluster {
	return online.Cluster{Conn: w.root.ActiveConnection(), Timeout: hangLimit}
}

func (w *withTenants) backUp(dir string) {
	check(w.t, online.Create(w.t.Context(), dir, online.Options{Open: archive.OpenDirectory, Dial: inTurn(w.cluster()), Interval: hangLimit, Observer: &recorder{}}))
}

// tenantView describes a client's keys, without revisions, and the TTL of the lease of "key".
func tenantView(t *testing.T, c *clientv3.Client) (facts []string) {
	for _, kv := range must(c.Get(t.Context(), "", clientv3.WithPrefix()))(t).Kvs {
		facts = append(facts, fmt.Sprintf("%s = %s with lease %x", kv.Key, kv.Value, kv.Lease))
		if string(kv.Key) == "key" {
			facts = append(facts, fmt.Sprint("TTL ", must(c.TimeToLive(t.Context(), clientv3.LeaseID(kv.Lease)))(t).GrantedTTL))
		}
	}
	return facts
}

func TestTenantsSurviveRestoresAndRecovery(t *testing.T) {
	t.Parallel()
	ctx, dir, w := t.Context(), t.TempDir(), startWithTenants(t)
	want := tenantView(t, w.a)
	w.backUp(dir)
	snapshot := save(t, w.root)
	point := must(w.b.Put(ctx, "later", "v"))(t).Header.Revision
	must(w.a.Compact(ctx, must(w.b.Put(ctx, "later", "v"))(t).Header.Revision))(t)
	must(w.root.Put(ctx, "/late/key", "v"))(t)
	w.create("late", []string{}...)
	w.backUp(dir)
	if files := must(testcluster.ListBackups(dir))(t); len(files.Backups) != 1 {
		t.Fatalf("a tenant's compaction has broken the chain of increments: %d backups", len(files.Backups))
	}

	wantKept := func(after string, h *hawser, tenants int) {
		t.Helper()
		endpoint := address(h.start().Nodes[0])
		a := dial(t, endpoint, "a")
		wantSame(t, after, tenantView(t, a), want)
		list := must(adminpb.NewTenantsClient(dial(t, endpoint, "root").ActiveConnection()).ListTenants(ctx, &adminpb.ListTenantsRequest{}))(t).Tenants
		_, err := a.Get(ctx, "predecessor", clientv3.WithRev(3))
		if leases := must(a.Leases(ctx))(t).Leases; len(list) != tenants || list[1].RetentionSeconds != 777 || len(leases) != 1 || !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("after %s: tenants %v, leases %v, and a read before the tenant: %v", after, list, leases, err)
		}
		_, at := a.Get(ctx, "key", clientv3.WithRev(list[0].Compacted))
		_, below := a.Get(ctx, "key", clientv3.WithRev(list[0].Compacted-1))
		if at != nil || !errors.Is(below, rpctypes.ErrCompacted) {
			t.Errorf("after %s: a read at the listed compacted revision %d: %v; below it: %v", after, list[0].Compacted, at, below)
		}
		must(a.Compact(ctx, must(a.Put(ctx, "key", "v"))(t).Header.Revision))(t)
	}
	fromBackup, fromPoint, fromSnapshot, recovered := newHawser(t, 1, 0), newHawser(t, 1, 0), newHawser(t, 1, 0), newHawser(t, 1, 0)
	fromBackup.restorePoint(find(t, dir, archive.Selector{}))
	wantKept("a restore of a backup", fromBackup, 3)
	fromPoint.restorePoint(find(t, dir, archive.Selector{Revision: point}))
	wantKept("a restore of an earlier revision", fromPoint, 2)
	fromSnapshot.restore(snapshot, 0)
	wantKept("a restore of a snapshot", fromSnapshot, 2)
	bumped := newHawser(t, 1, 0)
	bumped.restore(snapshot, 1000)
	wantKept("a bumped restore", bumped, 2)
	w.Close()
	plan := must(datadir.PlanRecovery(ctx, datadir.Local(w.Dir()), recovery.Options{}))(t)
	cfg := recovered.restoreConfig(0)
	must(plan.Apply(ctx, must(cfg.Target())(t)))(t)
	check(t, plan.Close())
	wantKept("a recovery", recovered, 3)
}

func TestOneTenantIsRestoredBesideAnother(t *testing.T) {
	t.Parallel()
	ctx, dir, w := t.Context(), t.TempDir(), startWithTenants(t)
	want := tenantView(t, w.a)
	point := must(w.a.Get(ctx, "key"))(t).Header.Revision
	w.backUp(dir)
	must(w.a.Revoke(ctx, must(w.a.Leases(ctx))(t).Leases[0].ID))(t)
	must(w.a.Put(ctx, "mistake", "v"))(t)
	must(w.b.Put(ctx, "later", "v"))(t)
	w.backUp(dir)
	must(w.b.Put(ctx, "after the backup", "v"))(t)
	other := tenantView(t, w.b)
	must(testcluster.RestorePrefix(ctx, w.cluster(), find(t, dir, archive.Selector{Revision: point}), online.PrefixOptions{
		Prefix: []byte("/a/"), Existing: online.Replace, Yes: true, Space: scratch.Temporary(t.TempDir()),
	}))(t)
	wantSame(t, "the restored tenant", tenantView(t, w.a), want)
	wantSame(t, "its neighbour", tenantView(t, w.b), other)
}

// In the other cluster, the ids of the two tenants are swapped.
func TestTenantIsRestoredWhereANeighbourHasItsID(t *testing.T) {
	t.Parallel()
	ctx, dir, from, to := t.Context(), t.TempDir(), startWithTenants(t), startWithTenants(t)
	recreate := func(w *withTenants, names ...string) {
		for _, name := range names {
			for done := false; !done; {
				done = must(adminpb.NewTenantsClient(w.root.ActiveConnection()).RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: name, DeleteKeys: true}))(t).Done
			}
			w.create(name)
		}
	}
	recreate(from, "a", "b")
	recreate(to, "b", "a")
	lease := must(from.a.Grant(ctx, leaseTTL))(t).ID
	must(from.a.Put(ctx, "key", "v", clientv3.WithLease(lease)))(t)
	from.backUp(dir)
	restore := func() {
		must(testcluster.RestorePrefix(ctx, to.cluster(), find(t, dir, archive.Selector{}), online.PrefixOptions{
			Prefix: []byte("/a/"), Existing: online.Replace, Yes: true, Space: scratch.Temporary(t.TempDir()),
		}))(t)
		if leases := must(to.b.Leases(ctx))(t).Leases; len(leases) != 0 {
			t.Errorf("the neighbour has got the leases %v", leases)
		}
	}
	restore()
	wantSame(t, "the restored tenant", tenantView(t, to.a), tenantView(t, from.a))
	must(to.a.KeepAliveOnce(ctx, lease))(t)

	// Without the tenant, the key still gets a lease.
	must(adminpb.NewTenantsClient(to.root.ActiveConnection()).RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: "a", AllowLostLeases: true}))(t)
	restore()
	id := must(to.root.Get(ctx, "/a/key"))(t).Kvs[0].Lease
	if ttl := must(to.root.TimeToLive(ctx, clientv3.LeaseID(id)))(t).GrantedTTL; ttl != leaseTTL {
		t.Errorf("the key has lease %x with a TTL of %d", id, ttl)
	}
}

func TestEtcdOpensSnapshotsWithTenants(t *testing.T) {
	t.Parallel()
	ctx, w := t.Context(), startWithTenants(t)
	path := save(t, w.a)
	for _, foreign := range []string{"predecessor", "of b", "/a/", "root"} {
		if bytes.Contains(must(os.ReadFile(path))(t), []byte(foreign)) {
			t.Errorf("the tenant's snapshot contains %q", foreign)
		}
	}
	own := dial(t, restoreEtcd(t, path).Endpoint, "")
	wantSame(t, "etcd with a tenant's snapshot", tenantView(t, own), tenantView(t, w.a))
	if leases := must(own.Leases(ctx))(t).Leases; len(leases) != 2 {
		t.Errorf("etcd has the leases %v, want the tenant's and that of the inherited key", leases)
	}

	a := dial(t, restoreEtcd(t, save(t, w.root)).Endpoint, "a")
	if _, err := a.Get(ctx, "/b/key"); must(a.Get(ctx, "/a/key"))(t).Count != 1 || !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("etcd with the cluster's snapshot does not confine a tenant's user to its prefix: %v", err)
	}
}
