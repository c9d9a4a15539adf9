package backup

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// scheduledIn lets nodes write below root. change may be nil.
func scheduledIn(root string, change func(*config.Config)) testcluster.Options {
	return testcluster.Options{Configure: func(c *config.Config) {
		c.Backups.AllowedURLs, c.BcryptCost = []string{root}, 4
		if change != nil {
			change(c)
		}
	}}
}

// restoredFrom has a new cluster start from dir. change may be nil.
func restoredFrom(dir string, change func(*config.BackupConfig)) testcluster.Options {
	return scheduledIn(dir, func(c *config.Config) {
		if c.Backups.RestoreFrom = dir; change != nil {
			change(&c.Backups)
		}
	})
}

func setSchedule(t *testing.T, c *clientv3.Client, s *adminpb.ClusterSettings) {
	t.Helper()
	must(adminpb.NewAdminClient(c.ActiveConnection()).SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: s}))(t)
}

func often(dir string) *adminpb.ClusterSettings {
	return &adminpb.ClusterSettings{BackupUrl: &dir, BackupIntervalMs: new(uint64(100))}
}

func awaitProgress(t *testing.T, n *testcluster.Node, what string, holds func(*placementpb.BackupState) bool) (s *placementpb.BackupState) {
	t.Helper()
	testcluster.Wait(t, func() string { return fmt.Sprintf("%s: %v", what, s) }, func() bool {
		s = n.Inside().Core().BackupProgress.State()
		return holds(s)
	})
	return s
}

func awaitCovered(t *testing.T, n *testcluster.Node, revision int64) *placementpb.BackupState {
	t.Helper()
	return awaitProgress(t, n, fmt.Sprint("a backup of revision ", revision), func(s *placementpb.BackupState) bool {
		// A restored cluster writes its backups before an operator has had it take the location over.
		return s.GetRevision() >= revision && (s.GetError() == "" || strings.HasPrefix(s.Error, "a restore would refuse"))
	})
}

func awaitFailure(t *testing.T, n *testcluster.Node, text string) {
	t.Helper()
	awaitProgress(t, n, "the error "+text, func(s *placementpb.BackupState) bool { return strings.Contains(s.GetError(), text) })
}

func backupID(s *placementpb.BackupState) string { return s.File[:strings.LastIndex(s.File, "-")] }

// blockLocation holds the lock of a directory until the result is called.
func blockLocation(t *testing.T, n *testcluster.Node, dir string) (unblock func()) {
	t.Helper()
	var locked *archive.Dir
	testcluster.Wait(t, func() string { return "the lock" }, func() bool {
		locked, _ = testcluster.LockBackups(dir)
		return locked != nil
	})
	awaitFailure(t, n, "another process")
	return func() { check(t, locked.Close()) }
}

func describeKeys(t *testing.T, c *clientv3.Client) (all []string) {
	t.Helper()
	for _, kv := range must(c.Get(t.Context(), "\x00", clientv3.WithFromKey()))(t).Kvs {
		all = append(all, describe(kv))
	}
	return all
}

// startAll returns the errors of nodes that start together.
func startAll(nodes ...*testcluster.Node) error {
	errs := make([]error, len(nodes))
	(&testcluster.Cluster{Nodes: nodes}).Each(func(n *testcluster.Node) { errs[slices.Index(nodes, n)] = n.TryRestart() })
	return errors.Join(errs...)
}

func TestScheduledBackupsSurviveTheirWriterAndSeedANewCluster(t *testing.T) {
	dir, identity := t.TempDir(), must(age.GenerateX25519Identity())(t)
	keyFile := filepath.Join(t.TempDir(), "key")
	check(t, os.WriteFile(keyFile, []byte(identity.String()), 0o600))
	opt := scheduledIn(dir, func(c *config.Config) { c.Replicas = 3 })
	opt.Splits = []string{"/k/\x0020", "/k/\x0040"}
	old := startCluster(t, 4, opt)

	// The writer has no replica.
	writer, other := old.Nodes[3], old.Nodes[0]
	if leader := old.Leader(); leader != writer {
		must(leader.Client().MoveLeader(t.Context(), writer.Inside().Core().NodeID))(t)
	}
	c, settings := other.Client(), often(dir)
	must(c.Put(t.Context(), "first", "value"))(t)
	settings.BackupRecipients = new(identity.Recipient().String())
	setSchedule(t, c, settings)
	awaitCovered(t, other, 2)
	populate(t, address(other)) // It turns authentication on.
	c = dial(t, address(other), "root")
	first := awaitCovered(t, other, writeHistory(t, c, 2, 20))

	unblock := blockLocation(t, other, dir)
	writer.Close()
	st := must(adminpb.NewAdminClient(c.ActiveConnection()).ClusterStatus(t.Context(), &adminpb.ClusterStatusRequest{}))(t)
	failing := slices.ContainsFunc(st.Problems, func(p *adminpb.Problem) bool { return p.Kind == "backup-failing" })
	if b := st.Backup; !failing || b.GetRevision() < first.Revision || b.GetSuccessUnixMs() == 0 || b.GetError() == "" {
		t.Errorf("the status after the writer has gone: %v, %v", b, st.Problems)
	}
	unblock()
	revision := writeHistory(t, c, 3, 20)
	if last := awaitCovered(t, other, revision); last.NodeId == first.NodeId {
		t.Errorf("a stopped node wrote %v", last)
	}
	want := describeKeys(t, c)
	for _, n := range old.Nodes[:3] {
		n.Kill()
	}
	oldFiles := must(filepath.Glob(filepath.Join(dir, "*.hbk")))(t)

	keyless := testcluster.NewCluster(t, 1, restoredFrom(dir, nil)).Nodes[0]
	if err := keyless.TryRestart(); !errors.Is(err, archive.ErrKey) {
		t.Errorf("a restore without the key: %v", err)
	}
	next := testcluster.NewCluster(t, 3, restoredFrom(dir, func(b *config.BackupConfig) { b.RestoreIdentityFile = keyFile }))
	killAtEnd(t, next.Nodes...)
	check(t, startAll(next.Nodes[:2]...))
	check(t, next.Nodes[2].TryRestart())
	c = dial(t, address(next.Nodes[2]), "root")
	wantSame(t, "the restored keys", describeKeys(t, c), want)
	if resumed := <-c.Watch(t.Context(), "k", clientv3.WithRev(revision+1)); !errors.Is(resumed.Err(), rpctypes.ErrCompacted) {
		t.Errorf("a watch that outlived the restore: %v", resumed.Err())
	}

	// The new cluster takes the location over, and its pruning spares its predecessor's backups.
	setSchedule(t, c, &adminpb.ClusterSettings{BackupRetentionMs: new(uint64(1)), BackupFullIntervalMs: new(uint64(100))})
	own := awaitCovered(t, next.Nodes[0], 1_000_000_000)
	testcluster.Wait(t, func() string { return "the removal of " + own.File }, func() bool {
		_, err := os.Stat(filepath.Join(dir, own.File))
		return errors.Is(err, os.ErrNotExist)
	})
	for _, file := range oldFiles {
		must(os.Stat(file))(t)
	}

	// A restart ignores the flag.
	must(c.Put(t.Context(), "after", "restore"))(t)
	next.Nodes[2].Close()
	next.Nodes[2].Reconfigure(func(c *config.Config) { c.Backups.RestoreFrom = filepath.Join(dir, "missing") })
	next.Nodes[2].Restart()
	if got := must(dial(t, address(next.Nodes[2]), "root").Get(t.Context(), "after"))(t); got.Count != 1 {
		t.Error("a restart lost a key")
	}
}

func TestCompactionWaitsForTheScheduledBackupUpToItsBound(t *testing.T) {
	dir := t.TempDir()
	n := startCluster(t, 1, scheduledIn(dir, nil)).Nodes[0]
	c := n.Client()
	must(clientv3.RetryLeaseClient(c).LeaseGrant(t.Context(), leaseGrant(usedLease)))(t)
	writeHistory(t, c, 1, 10)
	setSchedule(t, c, often(dir))
	first := awaitCovered(t, n, writeHistory(t, c, 2, 10))

	unblock := blockLocation(t, n, dir)
	revision := writeHistory(t, c, 3, 20)
	must(c.Compact(t.Context(), revision))(t)
	if _, err := c.Get(t.Context(), "k", clientv3.WithRev(revision-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a read of held history: %v", err)
	}
	if w := <-c.Watch(t.Context(), "k", clientv3.WithRev(revision-1)); !errors.Is(w.Err(), rpctypes.ErrCompacted) {
		t.Errorf("a watch of held history: %v", w.Err())
	}
	n.Close() // The hold and the chain outlast a restart.
	n.Restart()
	c = n.Client()
	unblock()
	if next := awaitCovered(t, n, revision); backupID(next) != backupID(first) {
		t.Errorf("%s follows %s", next.File, first.File)
	}
	testcluster.Wait(t, func() string { return "the removal of history" }, func() bool { return n.Inside().Core().Compactor.Removed() >= revision })
	restored := startCluster(t, 1, restoredFrom(dir, func(b *config.BackupConfig) { b.AllowedURLs = nil })).Nodes[0]
	wantSame(t, "the keys from the held history", describeKeys(t, restored.Client()), describeKeys(t, c))
	awaitFailure(t, restored, "--backup-allowed-urls") // Restored settings do not widen what a node may do.

	unblock = blockLocation(t, n, dir)
	setSchedule(t, c, &adminpb.ClusterSettings{BackupHoldMs: new(uint64(200))})
	revision = writeHistory(t, c, 4, 20)
	must(c.Compact(t.Context(), revision, clientv3.WithCompactPhysical()))(t)
	unblock()
	next := awaitCovered(t, n, revision)
	if backupID(next) == backupID(first) {
		t.Errorf("%s continues a backup whose changes are gone", next.File)
	}

	// A compaction brings the next increment forward.
	setSchedule(t, c, &adminpb.ClusterSettings{BackupIntervalMs: new(uint64(time.Hour.Milliseconds())), BackupHoldMs: new(uint64(time.Hour.Milliseconds()))})
	revision = writeHistory(t, c, 5, 20)
	must(c.Compact(t.Context(), revision))(t)
	if last := awaitCovered(t, n, revision); backupID(last) != backupID(next) {
		t.Errorf("%s follows %s", last.File, next.File)
	}
}

func TestRestoredClusterLeavesALiveOnesLocationAlone(t *testing.T) {
	dir := t.TempDir()
	live := startCluster(t, 1, scheduledIn(dir, nil)).Nodes[0]
	// The copy inherits a long interval, so a slow machine does not make the original seem dead.
	setSchedule(t, live.Client(), &adminpb.ClusterSettings{BackupUrl: &dir, BackupIntervalMs: new(uint64(time.Hour.Milliseconds()))})
	first := awaitCovered(t, live, 1)
	drill := startCluster(t, 1, restoredFrom(dir, nil)).Nodes[0]
	awaitFailure(t, drill, "another cluster")

	// An idle cluster shows that it is alive.
	setSchedule(t, live.Client(), often(dir))
	awaitProgress(t, live, "further files", func(s *placementpb.BackupState) bool { return s.File > first.File })
	if catalog := must(testcluster.ListBackups(dir))(t); len(catalog.Backups) != 1 || len(catalog.Backups[0].Files) < 2 {
		t.Errorf("the location has %d backups, the first of %d files", len(catalog.Backups), len(catalog.Backups[0].Files))
	}

	elsewhere := filepath.Join(dir, "drill")
	setSchedule(t, drill.Client(), &adminpb.ClusterSettings{BackupUrl: &elsewhere})
	awaitCovered(t, drill, 1_000_000_000)
}

func TestRestoreFromRefusesWhatWouldLoseOrMixData(t *testing.T) {
	dir := t.TempDir()
	source := testcluster.NewCluster(t, 1, restoredFrom(dir, nil)).Nodes[0]
	if err := source.TryRestart(); err == nil || !strings.Contains(err.Error(), "--restore-allow-empty") {
		t.Fatalf("an empty location: %v", err)
	}
	for from, revision := range map[string]int64{dir: 30, filepath.Join(dir, "unmounted"): 0} {
		source.Reconfigure(func(c *config.Config) {
			c.Backups.RestoreAllowEmpty, c.Backups.RestoreFrom, c.Backups.RestoreRevision = true, from, revision
		})
		if source.TryRestart() == nil {
			t.Fatalf("revision %d of %s gave an empty cluster", revision, from)
		}
	}
	source.Reconfigure(func(c *config.Config) { c.Backups.RestoreFrom, c.Backups.RestoreRevision = dir, 0 })
	source.Restart()
	c := source.Client()
	for _, bad := range []*adminpb.ClusterSettings{
		{BackupUrl: new(t.TempDir())}, {BackupUrl: new("s3://user:secret@bucket")}, {BackupRecipients: new("AGE-SECRET-KEY-1secret")},
		{BackupIntervalMs: new(uint64(0))}, {BackupRetentionMs: new(uint64(1 << 63))},
	} {
		_, err := adminpb.NewAdminClient(c.ActiveConnection()).SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: bad})
		if status.Code(err) != codes.InvalidArgument || strings.Contains(err.Error(), "secret") {
			t.Errorf("%v: %v", bad, err)
		}
	}
	setSchedule(t, c, often(dir))
	must(clientv3.RetryLeaseClient(c).LeaseGrant(t.Context(), leaseGrant(usedLease)))(t)
	chosen := awaitCovered(t, source, writeHistory(t, c, 1, 10)).Revision

	next := testcluster.NewCluster(t, 3, restoredFrom(dir, nil))
	killAtEnd(t, next.Nodes...)
	early, late := next.Nodes[:2], next.Nodes[2]
	check(t, startAll(early...))
	awaitCovered(t, source, writeHistory(t, c, 2, 10))
	source.Kill()
	// Once the source is quiet, the new cluster adds its own backup, which must not keep the late founder out.
	awaitCovered(t, early[0], must(early[0].Client().Get(t.Context(), "key"))(t).Header.Revision)
	if err := late.TryRestart(); err == nil || !strings.Contains(err.Error(), "another backup") {
		t.Fatalf("a founder with a newer backup: %v", err)
	}
	// As after a crash in a restore.
	check(t, os.MkdirAll(filepath.Join(late.Dir(), "restoring", "left"), 0o700))
	late.Reconfigure(func(c *config.Config) { c.Backups.RestoreRevision = chosen })
	late.Restart()
	wantSame(t, "the late founder's keys", describeKeys(t, late.Client()), describeKeys(t, early[0].Client()))

	late.Kill()
	check(t, os.RemoveAll(late.Dir()))
	if err := late.TryRestart(); err == nil || !strings.Contains(err.Error(), "has lost its data") {
		t.Errorf("a member with an empty disk: %v", err)
	}
}

func TestFoundersWithJoinRestoreOneBackup(t *testing.T) {
	dir := t.TempDir()
	source := startCluster(t, 1, scheduledIn(dir, nil)).Nodes[0]
	c := source.Client()
	setSchedule(t, c, often(dir))
	awaitCovered(t, source, must(c.Put(t.Context(), "key", "value"))(t).Header.Revision)
	want := describeKeys(t, c)

	// The source keeps adding files while the founders restore. The fourth node only joins.
	pods := testcluster.NewCluster(t, 4, restoredFrom(dir, func(b *config.BackupConfig) { b.AllowedURLs = nil }))
	killAtEnd(t, pods.Nodes...)
	for _, n := range pods.Nodes {
		n.Reconfigure(func(c *config.Config) {
			c.InitialCluster, c.InitialClusterToken, c.AcceptJoins = "", "token", true
			c.HeartbeatInterval, c.ElectionTimeout = 25*time.Millisecond, 400*time.Millisecond
			for i := range 3 {
				c.Join = append(c.Join, *must(url.Parse(pods.PeerURL(i)))(t))
			}
		})
	}
	check(t, startAll(pods.Nodes[:3]...))
	wantSame(t, "a founder's keys", describeKeys(t, pods.Nodes[2].Client()), want)
	pods.Nodes[3].Reconfigure(func(c *config.Config) { c.Backups.RestoreFrom = filepath.Join(dir, "missing") })
	pods.Nodes[3].Restart()
	if joined, founded := pods.Nodes[3].Inside().Core().ClusterID, pods.Nodes[0].Inside().Core().ClusterID; joined != founded {
		t.Errorf("the fourth node is of cluster %x, the founders of %x", joined, founded)
	}
}
