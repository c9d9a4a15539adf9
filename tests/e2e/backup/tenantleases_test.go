package backup

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// putWithID grants a lease, and puts a key with it unless that is empty.
func putWithID(t *testing.T, c *clientv3.Client, key string, id clientv3.LeaseID) (revision int64) {
	must(pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(t.Context(), leaseGrant(id)))(t)
	if key == "" {
		return 0
	}
	return must(c.Put(t.Context(), key, "v", clientv3.WithLease(id)))(t).Header.Revision
}

// wantLeases checks that a client has each lease, with its only key or none.
func wantLeases(t *testing.T, after string, c *clientv3.Client, want map[string]clientv3.LeaseID) {
	t.Helper()
	listed := must(c.Leases(t.Context()))(t).Leases
	for key, id := range want {
		got := must(c.TimeToLive(t.Context(), id, clientv3.WithAttachedKeys()))(t)
		if got.TTL <= 0 || string(bytes.Join(got.Keys, nil)) != key || !slices.Contains(listed, clientv3.LeaseStatus{ID: id}) ||
			key != "" && must(c.Get(t.Context(), key))(t).Kvs[0].Lease != int64(id) {
			t.Errorf("after %s, lease %x of %q is %v, and the list is %x", after, id, key, got, listed)
		}
	}
}

func TestWideLeasesReturnAfterEveryRestore(t *testing.T) {
	t.Parallel()
	ctx, dir, w := t.Context(), t.TempDir(), startWithTenants(t)
	want := map[string]clientv3.LeaseID{"early": 1_800_000_000_000, "negative": -5, "": math.MaxInt64}
	putWithID(t, w.a, "early", want["early"])
	putWithID(t, w.b, "neighbour", want["early"])
	w.backUp(dir)
	putWithID(t, w.a, "negative", want["negative"])
	putWithID(t, w.a, "", want[""])
	// No file has this lease.
	brief := map[string]clientv3.LeaseID{"brief": 1 << 50}
	earlier := archive.Selector{Revision: putWithID(t, w.a, "brief", brief["brief"])}
	must(w.a.Revoke(ctx, brief["brief"]))(t)
	w.backUp(dir)

	restored := func(restore func(*hawser)) *clientv3.Client {
		h := newHawser(t, 1, 0)
		restore(h)
		return dial(t, address(h.start().Nodes[0]), "a")
	}
	a := restored(func(h *hawser) { h.restorePoint(find(t, dir, earlier)) })
	wantLeases(t, "a restore of a backup", a, want)
	wantLeases(t, "a restore of a backup", a, brief)
	putWithID(t, a, "new", -6)
	wantLeases(t, "a restore of root's snapshot", restored(func(h *hawser) { h.restore(save(t, w.root), 0) }), want)
	wantLeases(t, "etcd's restore of the tenant's snapshot", dial(t, restoreEtcd(t, save(t, w.a)).Endpoint, ""), want)
	if got := must(dial(t, restoreEtcd(t, save(t, w.root)).Endpoint, "root").Leases(ctx))(t).Leases; len(got) != len(must(w.root.Leases(ctx))(t).Leases) {
		t.Errorf("etcd has the leases %x of root's snapshot", got)
	}
	w.Close()
	wantLeases(t, "a recovery", restored(func(h *hawser) {
		plan, cfg := must(datadir.PlanRecovery(ctx, datadir.Local(w.Dir()), recovery.Options{}))(t), h.restoreConfig(0)
		must(plan.Apply(ctx, must(cfg.Target())(t)))(t)
		check(t, plan.Close())
	}), want)

	other := startWithTenants(t)
	must(testcluster.RestorePrefix(ctx, other.cluster(), find(t, dir, earlier), online.PrefixOptions{
		Prefix: []byte("/a/"), Existing: online.Replace, Yes: true, Space: scratch.Temporary(t.TempDir()),
	}))(t)
	delete(want, "")
	maps.Copy(want, brief)
	wantLeases(t, "a restore of the prefix in another cluster", other.a, want)
}
