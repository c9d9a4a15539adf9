package integration

import (
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func (n *authNode) setTenant(r *adminpb.SetTenantRequest) {
	n.t.Helper()
	must(n.t)(n.tenants().SetTenant(n.t.Context(), r))
}

func TestIdleTenantKeepsItsWatch(t *testing.T) {
	t.Parallel()
	n := startForTenants(t, testcluster.Options{FS: vfs.NewMem()})
	idle, busy := n.addTenant("idle", "/idle/"), n.addTenant("busy", "/busy/")
	revisionOfPut(t, idle, "k")
	last := revisionOfPut(t, idle, "k")
	revisionOfPut(t, busy, "k")
	newest := revisionOfPut(t, busy, "k")
	n.setTenant(&adminpb.SetTenantRequest{Name: "idle", RetentionSeconds: 1})
	n.setTenant(&adminpb.SetTenantRequest{Name: "busy", RetentionSeconds: 1})
	testcluster.Wait(t, func() string { return "both retentions" }, func() bool {
		return n.tenant("busy").Compacted == newest && n.tenant("idle").Compacted >= last
	})
	watch := idle.Watch(t.Context(), "k", clientv3.WithRev(last+1))
	next := revisionOfPut(t, idle, "k")
	if r := deadline.Receive(t, watch); len(r.Events) != 1 || r.Events[0].Kv.ModRevision != next {
		t.Errorf("the watch from revision %d got %v, %v", last+1, r.Events, r.Err())
	}
}

const megabyte = 1_000_000

// startCrowded returns a node with a quota of 48 MiB, a tenant that will overwrite a large value, and its neighbour.
func startCrowded(t *testing.T) (n *authNode, overwrite func() error, hog, neighbour *clientv3.Client) {
	n = startForTenants(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.QuotaBackendBytes = 4, 48<<20 }})
	hog, neighbour = n.addTenant("hog", "/hog/"), n.addTenant("neighbour", "/neighbour/")
	value := string(testcluster.Incompressible(megabyte))
	return n, func() error {
		_, err := hog.Put(t.Context(), "k", value)
		return err
	}, hog, neighbour
}

func TestHistoryQuotaCompactsItsTenantEarly(t *testing.T) {
	t.Parallel()
	n, overwrite, _, neighbour := startCrowded(t)
	n.setTenant(&adminpb.SetTenantRequest{Name: "hog", HistoryQuota: &adminpb.HistoryQuota{Bytes: new(int64(8 * megabyte))}})
	first := revisionOfPut(t, neighbour, "k")
	for i := range 120 {
		if err := overwrite(); err != nil {
			t.Fatalf("put %d: %v", i, err)
		}
		revisionOfPut(t, neighbour, "k")
		if size := n.tenant("hog").Size; size.HistoryBytes > 10*megabyte || size.LiveBytes/megabyte != 1 || size.Incomplete {
			t.Fatalf("after put %d, the tenant has %v", i, size)
		}
	}
	must(t)(neighbour.Get(t.Context(), "k", clientv3.WithRev(first)))
}

func TestHistoryQuotaRefusesItsTenantUntilItCompacts(t *testing.T) {
	t.Parallel()
	n, overwrite, hog, neighbour := startCrowded(t)
	n.setTenant(&adminpb.SetTenantRequest{Name: "hog", HistoryQuota: &adminpb.HistoryQuota{Bytes: new(int64(8 * megabyte)), Refuse: new(true)}})
	for range 8 {
		var puts int
		err := overwrite()
		for ; err == nil && puts < 20; err = overwrite() {
			puts++
		}
		if !errors.Is(err, rpctypes.ErrNoSpace) || puts < 8 || puts > 10 {
			t.Fatalf("after %d puts: %v", puts, err)
		}
		revisionOfPut(t, neighbour, "k")
		must(t)(hog.Get(t.Context(), "k", clientv3.WithKeysOnly()))
		deleted, err := hog.Delete(t.Context(), "k")
		must(t)(deleted, err)
		must(t)(hog.Compact(t.Context(), deleted.Header.Revision))
	}
}

// These are the steps of the manual.
func TestStatusNamesTheTenantThatFillsTheDiskAndRootFreesIt(t *testing.T) {
	t.Parallel()
	n, overwrite, _, neighbour := startCrowded(t)
	o, ctx, conn := outcome{t: t}, t.Context(), n.root.ActiveConnection()
	last := revisionOfPut(t, neighbour, "k")
	for overwrite() == nil {
	}
	o.of(neighbour.Put(ctx, "k", "v")).is(rpctypes.ErrNoSpace)
	status, err := adminpb.NewAdminClient(conn).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
	must(t)(status, err)
	named := slices.DeleteFunc(slices.Clone(status.Problems), func(p *adminpb.Problem) bool { return p.Kind != "space-held-by-tenant" })
	if len(named) != 1 || named[0].Command != "hawser tenant compact hog" {
		t.Errorf("the problems are %v", status.Problems)
	}

	all := &adminpb.CompactTenantsRequest{All: true}
	o.of(adminpb.NewTenantHistoryClient(neighbour.ActiveConnection()).CompactTenants(ctx, all)).is(rpctypes.ErrPermissionDenied)
	must(t)(adminpb.NewTenantHistoryClient(conn).CompactTenants(ctx, all))
	must(t)(pb.NewMaintenanceClient(conn).Defragment(ctx, &pb.DefragmentRequest{}))
	if hog := n.tenant("hog"); hog.Size.HistoryBytes+hog.Size.UnfreedBytes != 0 || n.tenant("neighbour").Compacted != last {
		t.Errorf("after the compaction, the tenants are %v and %v", hog, n.tenant("neighbour"))
	}
	must(t)(n.root.AlarmDisarm(ctx, &clientv3.AlarmMember{}))
	for i := range 20 {
		if err := overwrite(); err != nil {
			t.Fatalf("put %d after the alarm: %v", i, err)
		}
	}
}
