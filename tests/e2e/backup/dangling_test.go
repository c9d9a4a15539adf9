package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/etcddb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const (
	danglingKey                    = "/c/dangling"
	danglingLease clientv3.LeaseID = 0xdead
)

// importDangling starts a cluster from a database of etcd in which one key names a lease that is missing.
func importDangling(t *testing.T, nodes int, change func(*config.Config)) *hawser {
	content := etcddb.Encode(t, &etcdfile.State{Revision: 3, Compacted: -1, Leases: []etcdfile.Lease{{ID: int64(usedLease), TTL: leaseTTL}}},
		mvcc.Version{Key: []byte(danglingKey), Place: mvcc.Place{Revision: 2}, CreateRevision: 2, Number: 1, Lease: int64(danglingLease)},
		mvcc.Version{Key: []byte("leased"), Place: mvcc.Place{Revision: 3}, CreateRevision: 3, Number: 1, Lease: int64(usedLease)})
	path := filepath.Join(t.TempDir(), "db")
	check(t, os.WriteFile(path, content, 0o600))
	h := newHawser(t, nodes, 0)
	for i, n := range h.Nodes {
		cfg := h.restoreConfig(i)
		cfg.SkipHashCheck = true
		must(datadir.Restore(t.Context(), path, must(cfg.Target())(t)))(t)
		n.Reconfigure(change)
	}
	h.start()
	wantDangling(t, h.Nodes[0].Client())
	return h
}

// wantDangling checks that the key is there with no lease that could end, and that the other key has its lease.
func wantDangling(t *testing.T, c *clientv3.Client) {
	t.Helper()
	leases := must(c.Leases(t.Context()))(t).Leases
	kvs := must(c.Get(t.Context(), danglingKey))(t).Kvs
	if len(leases) != 1 || leases[0].ID != usedLease || len(kvs) != 1 || kvs[0].Lease != int64(danglingLease) {
		t.Fatalf("the leases are %v, and the key is %v", leases, kvs)
	}
}

func TestAKeyWhoseLeaseIsMissingStaysInEveryCopy(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	allow := func(c *config.Config) { c.Backups.AllowedURLs = []string{root} }
	wantRestored := func(t *testing.T, dir string, revision int64) {
		t.Helper()
		h := newHawser(t, 1, 0)
		h.restorePoint(find(t, dir, archive.Selector{Revision: revision}))
		wantDangling(t, h.start().Nodes[0].Client())
	}
	t.Run("snapshots", func(t *testing.T) {
		c := importDangling(t, 1, allow).Nodes[0].Client()
		for range 2 {
			h := newHawser(t, 1, 0)
			h.restore(save(t, c), 0)
			c = h.start().Nodes[0].Client()
			wantDangling(t, c)
		}
	})
	t.Run("a tenant's snapshot", func(t *testing.T) {
		tenant := addTenants(t, importDangling(t, 1, allow).Nodes[0]).add("c")
		file := save(t, tenant)
		if r := newHawser(t, 1, 0).restore(file, 0); r.Keys != 1 || r.Leases != 0 {
			t.Errorf("restored %+v", r)
		}
	})
	t.Run("backups", func(t *testing.T) {
		n, dir := importDangling(t, 1, allow).Nodes[0], t.TempDir()
		create(t, dir, n, online.First)
		wantRestored(t, dir, 0)
		revision := must(n.Client().Put(t.Context(), "later", ""))(t).Header.Revision
		must(n.Client().Delete(t.Context(), danglingKey))(t)
		create(t, dir, n, "")
		wantRestored(t, dir, revision)

		wantExit(t, 0, "", "", through(n, "restore", dir, "--prefix", danglingKey, "--revision", "3")...)
		if kvs := must(n.Client().Get(t.Context(), danglingKey))(t).Kvs; len(kvs) != 1 || kvs[0].Lease != 0 {
			t.Errorf("the restore of its prefix gave %v", kvs)
		}
	})
	t.Run("scheduled backups", func(t *testing.T) {
		n, dir := importDangling(t, 1, allow).Nodes[0], filepath.Join(root, "scheduled")
		setSchedule(t, n.Client(), &adminpb.ClusterSettings{BackupUrl: &dir})
		awaitCovered(t, n, 3)
		n.Kill()
		wantRestored(t, dir, 0)
	})
	t.Run("a snapshot without a quorum, and a recovery", func(t *testing.T) {
		h := importDangling(t, 3, quickElections)
		last := h.Nodes[2]
		h.Nodes[0].Kill()
		commit(t, last.Client(), clientv3.OpPut("later", ""))
		h.Nodes[1].Kill()
		copied := newHawser(t, 1, 0)
		copied.restore(save(t, last.Client()), 0)
		wantDangling(t, copied.start().Nodes[0].Client())

		last.Kill()
		last.Reconfigure(func(c *config.Config) { c.ForceNewCluster, c.InitialCluster = true, c.Name+"="+h.PeerURL(2) })
		last.Restart()
		wantDangling(t, last.Client())
	})
	t.Run("a standby", func(t *testing.T) {
		source, standby := importDangling(t, 1, allow).Nodes[0], testcluster.Start(t, testcluster.Options{}).Client()
		admin := adminpb.NewFollowClient(standby.ActiveConnection())
		must(admin.StartFollowing(t.Context(), &adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{address(source)}}}))(t)
		await := func(what string, holds func(*adminpb.FollowStatus) bool) {
			var status *adminpb.FollowStatus
			testcluster.Wait(t, func() string { return fmt.Sprint(what, ": ", status) }, func() bool {
				status = must(admin.GetFollowStatus(t.Context(), &adminpb.GetFollowStatusRequest{}))(t)
				return holds(status)
			})
		}
		await("the copy", func(s *adminpb.FollowStatus) bool {
			return s.Phase == adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING && s.Error == "" && s.Load == nil
		})
		h := newHawser(t, 1, 0)
		h.restore(save(t, standby), 0)
		wantDangling(t, h.start().Nodes[0].Client())

		must(admin.Promote(t.Context(), &adminpb.PromoteRequest{AllowDirectClients: true}))(t)
		await("the promotion", func(s *adminpb.FollowStatus) bool { return s.Promotion.GetStep() == adminpb.FollowPromotion_STEP_DONE })
		commit(t, standby, clientv3.OpPut("later", ""))
		wantDangling(t, standby)
	})
}
