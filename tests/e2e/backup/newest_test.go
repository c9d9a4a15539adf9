package backup

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func createFull(t *testing.T, dir string, n *testcluster.Node) {
	t.Helper()
	check(t, online.Create(t.Context(), dir, online.Options{Open: archive.OpenDirectory, Dial: inTurn(connect(t, n)), Full: true, Interval: hangLimit, Observer: &recorder{}}))
}

func TestBucketWithTheFilesOfALostDirectory(t *testing.T) {
	t.Parallel()
	n, bucket := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	var revision int64
	for _, backups := range []int{2, 1} {
		local := t.TempDir()
		for range backups {
			revision = must(n.Client().Put(t.Context(), "k", "v"))(t).Header.Revision
			createFull(t, local, n)
		}
		check(t, os.CopyFS(bucket, os.DirFS(local)))
	}
	restore := func() []string { return []string{"restore", bucket, "--data-dir", t.TempDir()} }
	wantExit(t, 0, fmt.Sprintf("Restored revision %d of backup 000001", revision), "", restore()...)
	must(n.Client().Put(t.Context(), "k", "v"))(t)
	create(t, bucket, n, "")
	newest := find(t, bucket, archive.Selector{}).File()
	if newest.After != revision {
		t.Errorf("the increment follows revision %d, want %d", newest.After, revision)
	}
	wantExit(t, 0, fmt.Sprintf(`"newest": %q`, newest.Backup), "", "list", bucket, "-o", "json")

	foreign := t.TempDir()
	createFull(t, foreign, testcluster.Start(t, testcluster.Options{}))
	check(t, os.CopyFS(bucket, os.DirFS(foreign)))
	wantExit(t, 0, "clearly the newest", "", "verify", bucket)
	wantExit(t, 5, "clearly the newest", "", restore()...)
	wantExit(t, 0, "Restored", "", append(restore(), "--backup", newest.Backup)...)
}

func TestLeaseRevokedInsideTheHistoryOfAFullBackup(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	c := n.Client()
	known := must(c.Grant(t.Context(), leaseTTL))(t).ID
	create(t, dir, n, online.First)
	older := find(t, dir, archive.Selector{}).File().Name()
	unknown, overwritten := must(c.Grant(t.Context(), leaseTTL))(t).ID, must(c.Grant(t.Context(), leaseTTL))(t).ID
	must(c.Put(t.Context(), "known", "", clientv3.WithLease(overwritten)))(t)
	must(c.Put(t.Context(), "known", "", clientv3.WithLease(known)))(t)
	revision := must(c.Put(t.Context(), "unknown", "", clientv3.WithLease(unknown)))(t).Header.Revision
	for _, id := range []clientv3.LeaseID{known, unknown, overwritten} {
		must(c.Revoke(t.Context(), id))(t)
	}
	createFull(t, dir, n)
	wantTTLs := func(c *clientv3.Client, ofUnknown int64) {
		t.Helper()
		for id, want := range map[clientv3.LeaseID]int64{known: leaseTTL, unknown: ofUnknown, overwritten: 0} {
			if got := must(c.TimeToLive(t.Context(), id, clientv3.WithAttachedKeys()))(t); got.GrantedTTL != want || len(got.Keys) != int(min(want, 1)) {
				t.Errorf("lease %x has %d s and the keys %q, want %d s", id, got.GrantedTTL, got.Keys, want)
			}
		}
	}
	h, point := newHawser(t, 1, 0), find(t, dir, archive.Selector{Revision: revision})
	clusterID := h.restorePoint(point).ClusterID
	wantTTLs(h.start().Nodes[0].Client(), backup.DefaultUnknownLeaseTTL)
	ttls := make(map[string]int64)
	sorted, err := backup.NewPartialRestore(t.Context(), point, func(key []byte) bool { return key[0] == 'k' }, scratch.Space{Dir: t.TempDir()}, backup.RestoreOptions{})
	check(t, err)
	defer sorted.Close()
	check(t, sorted.LiveKeys(t.Context(), func(v *mvcc.Version, ttl int64) error {
		ttls[string(v.Key)] = ttl
		return nil
	}))
	if !maps.Equal(ttls, map[string]int64{"known": leaseTTL}) {
		t.Errorf("the live keys have the TTLs %v", ttls)
	}

	restore := []string{"restore", dir, "--revision", fmt.Sprint(revision), "--unknown-lease-ttl", "2h"}
	warning := fmt.Sprintf("these leases: %016x. They got 2h", unknown)
	wantExit(t, 0, warning, "", append(restore, "--data-dir", t.TempDir())...)
	wantExit(t, 0, warning, "", append(restore, "--prefix", "", "--endpoints", address(n), "--dial-timeout", "1m", "--command-timeout", "1m")...)
	wantTTLs(c, 7200)
	wantExit(t, 2, "at least 1s", "", "restore", dir, "--unknown-lease-ttl", "0s")

	// A member that lacks the older backup has other leases, and must not join the first.
	check(t, os.Remove(filepath.Join(dir, older)))
	other := newHawser(t, 1, 0)
	other.peers, other.initial = h.peers, h.initial
	if r := other.restorePoint(find(t, dir, archive.Selector{Revision: revision})); r.ClusterID == clusterID || len(r.UnknownLeases) != 2 {
		t.Errorf("without the older backup: %+v", r)
	}
}

func TestCommandsWithoutATemporaryDirectory(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	const keyBytes = 16 << 10
	for i := range scratch.DefaultSortBytes/2/(64*keyBytes) + 1 { // More than is sorted in memory.
		var puts []clientv3.Op
		for j := range 64 {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(i, "/", j, strings.Repeat("k", keyBytes)), ""))
		}
		must(n.Client().Txn(t.Context()).Then(puts...).Commit())(t)
	}
	create(t, dir, n, online.First)
	noTemporary := fmt.Sprintf("cd %q; export TMPDIR=missing; ", t.TempDir())
	wantExit(t, 0, "kept: 832", noTemporary, "restore", dir, "--prefix", "", "--existing", "keep", "--endpoints", address(n), "--dial-timeout", "1m", "--command-timeout", "1m")
	if out := run(t, "sh", "-c", noTemporary+`exec "$@"`, "sh", compat.HawserBinary(t), "snapshot", "status", save(t, n.Client())); !strings.Contains(out, ", 832, ") {
		t.Errorf("snapshot status: %s", out)
	}
}
