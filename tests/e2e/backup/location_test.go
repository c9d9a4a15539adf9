package backup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// through adds the flags that connect a command to a node.
func through(n *testcluster.Node, args ...string) []string {
	return append(args, "--endpoints", address(n), "--dial-timeout", "1m", "--command-timeout", "1m")
}

func filesIn(t *testing.T, dir string) []string {
	return must(filepath.Glob(filepath.Join(dir, "*.hbk")))(t)
}

func newestIn(t *testing.T, dir string) *archive.Backup {
	backups := must(testcluster.ListBackups(dir))(t).Backups
	return backups[len(backups)-1]
}

func TestEmptyClusterNeverTakesOverALocation(t *testing.T) {
	for name, sameID := range map[string]bool{"another ID": false, "the same ID": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			h := newHawser(t, 2, 0) // Only the ID of several founders follows from their flags.
			for _, n := range h.Nodes {
				n.Reconfigure(func(c *config.Config) { c.Backups.AllowedURLs = []string{dir} })
			}
			n := h.start().Nodes[0]
			id := n.Inside().Core().ClusterID
			setSchedule(t, n.Client(), often(dir))
			putAndBackUp(t, n, "production")
			h.loseAll()
			files := filesIn(t, dir)

			if sameID {
				h.start()
			} else {
				n = startCluster(t, 1, scheduledIn(dir, nil)).Nodes[0]
			}
			if got := n.Inside().Core().ClusterID; (got == id) != sameID {
				t.Fatalf("the clusters have the IDs %x and %x", id, got)
			}
			wantExit(t, 11, "--take-over", "", through(n, "create", dir, "--full")...)
			// It passes production's revision, and a compaction removes what could be compared.
			_, revision := putTimes(t, n.Client(), "key", 10)
			must(n.Client().Compact(t.Context(), revision, clientv3.WithCompactPhysical()))(t)
			wantExit(t, 11, "--take-over", "", through(n, "create", dir)...)
			setSchedule(t, n.Client(), often(dir))
			awaitFailure(t, n, "--take-over")
			if now := filesIn(t, dir); !slices.Equal(now, files) {
				t.Fatalf("the location has %q, and had %q", now, files)
			}
			wantValue(t, newHawser(t, 1, 0).restoreByCommand(t, dir).Nodes[0], "production")

			createBesideSchedule(t, dir, n, "--take-over")
			putAndBackUp(t, n, "with consent")
			wantValue(t, startCluster(t, 1, restoredFrom(dir, func(b *config.BackupConfig) { b.AllowedURLs = nil })).Nodes[0], "with consent")
		})
	}
}

// retryWhileLocked has wantExit repeat a command that finds its location locked.
const retryWhileLocked = `while :; do out=$("$@" 2>&1); code=$?; case $out in *"another process"*) ;; *) echo "$out"; exit $code;; esac; done; `

// createBesideSchedule runs `hawser backup create` in a location that the cluster locks from time to time.
func createBesideSchedule(t *testing.T, dir string, n *testcluster.Node, flags ...string) {
	t.Helper()
	wantExit(t, 0, "Wrote full backup", retryWhileLocked, through(n, append([]string{"create", dir}, flags...)...)...)
}

func advisesTakeOver(t *testing.T, c *clientv3.Client) bool {
	status := must(adminpb.NewAdminClient(c.ActiveConnection()).ClusterStatus(t.Context(), &adminpb.ClusterStatusRequest{}))(t)
	return slices.ContainsFunc(status.Problems, func(p *adminpb.Problem) bool { return strings.Contains(p.String(), "--take-over") })
}

func TestRestoreNeverGuessesBetweenClusters(t *testing.T) {
	t.Parallel()
	dir, _ := lostCluster(t)
	production := newestIn(t, dir)
	// A test copy cannot be told from the cluster that carries on, so it gets its backups.
	restored := startCluster(t, 1, restoredFrom(dir, nil)).Nodes[0]
	putAndBackUp(t, restored, "restored")

	wantExit(t, 5, production.ID, "", "restore", dir, "--data-dir", t.TempDir())
	c := restored.Client()
	if !advisesTakeOver(t, c) {
		t.Error("the status does not say that a restore refuses")
	}
	wantExit(t, 5, production.ID, "", through(restored, "restore", dir, "--prefix", "key", "--existing", "keep", "--time", "1ms")...)
	pod := testcluster.NewCluster(t, 1, restoredFrom(dir, func(b *config.BackupConfig) { b.AllowedURLs, b.RestoreAllowEmpty = nil, true })).Nodes[0]
	wantRefusal(t, pod, production.ID, "--restore-backup")
	wantValue(t, newHawser(t, 1, 0).restoreByCommand(t, dir, "--backup", production.ID).Nodes[0], "second")

	// The operator's word also holds for the cluster's later full backups, once the first are pruned.
	createBesideSchedule(t, dir, restored, "--take-over")
	testcluster.Wait(t, func() string { return "a status without the problem" }, func() bool { return !advisesTakeOver(t, c) })
	confirmed := newestIn(t, dir).Files[0].Name()
	setSchedule(t, restored.Client(), &adminpb.ClusterSettings{BackupRetentionMs: new(uint64(1)), BackupFullIntervalMs: new(uint64(100))})
	testcluster.Wait(t, func() string { return "the removal of " + confirmed }, func() bool {
		_, err := os.Stat(filepath.Join(dir, confirmed))
		return os.IsNotExist(err)
	})
	restored.Kill()
	pod.Restart()
	wantValue(t, pod, "restored")
	must(os.Stat(filepath.Join(dir, production.Last().Name())))(t)
}

func TestTwoRestoredClustersWithOneIDKeepTheirBackupsApart(t *testing.T) {
	t.Parallel()
	n, source, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir(), t.TempDir()
	create(t, source, n, online.First)
	h := newHawser(t, 1, 0)
	for _, value := range []string{"first", "second"} {
		n := h.restoreByCommand(t, source).Nodes[0]
		must(n.Client().Put(t.Context(), "key", value))(t)
		wantExit(t, 0, "Wrote full backup", "", through(n, "create", dir, "--retention", "1ns")...)
		h.loseAll()
	}
	wantExit(t, 0, "No backup has expired", "", "prune", dir, "--retention", "0s")
	wantExit(t, 5, "--backup", "", "restore", dir, "--data-dir", t.TempDir())
}

func TestPrefixRestoreChangesLiveKeysOnlyWithConsent(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	c := n.Client()
	must(c.Put(t.Context(), "/saved/a", "old"))(t)
	create(t, dir, n, online.First)
	putTimes(t, c, "/saved/a", 1)
	putTimes(t, c, "/live/a", 1)
	want := describeKeys(t, c)
	restore := func(prefix, existing string, more ...string) []string {
		return through(n, append([]string{"restore", dir, "--prefix", prefix, "--existing", existing}, more...)...)
	}
	wantExit(t, 11, "deleted: 1", "", restore("/live/", "replace")...)
	wantExit(t, 11, "changed: 1", "", restore("/saved/", "overwrite")...)
	wantExit(t, 11, "changed: 1", "", restore("/saved/", "replace", "--to-prefix", "/live/")...)
	wantExit(t, 0, "to delete: 1", "", restore("/live/", "replace", "--dry-run")...)
	wantExit(t, 0, "kept: 1", "", restore("/saved/", "keep")...)
	wantSame(t, "the keys", describeKeys(t, c), want)
	wantExit(t, 0, "written: 1", "", restore("/saved/", "replace", "--to-prefix", "/new/")...)
	wantExit(t, 0, "deleted: 1", "", restore("/live/", "replace", "--yes")...)
}

func wantOnlyEncrypted(t *testing.T, dir string) {
	t.Helper()
	for _, b := range must(testcluster.ListBackups(dir))(t).Backups {
		if !b.Last().Encrypted() {
			t.Fatalf("backup %s is not encrypted", b.ID)
		}
	}
}

func TestEncryptedLocationGetsNoPlaintext(t *testing.T) {
	t.Parallel()
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	check(t, os.Symlink(dir, link))
	recipient := must(age.GenerateX25519Identity())(t).Recipient().String()
	n := startCluster(t, 1, scheduledIn(dir, nil)).Nodes[0]
	putTimes(t, n.Client(), "key", 1)
	// The location stays empty while it is locked.
	locked := must(testcluster.LockBackups(dir))(t)
	setSchedule(t, n.Client(), &adminpb.ClusterSettings{BackupUrl: &dir, BackupRecipients: &recipient})
	n.Close()
	check(t, locked.Close())
	n.Reconfigure(func(c *config.Config) { c.Backups.AllowedURLs = nil })
	n.Restart()
	for range 2 {
		wantExit(t, 0, "Wrote full backup", "", through(n, "create", link, "--full")...)
		wantOnlyEncrypted(t, dir)
	}
	elsewhere := t.TempDir()
	create(t, elsewhere, n, online.First)
	if newestIn(t, elsewhere).Last().Encrypted() {
		t.Error("a backup to another location is encrypted")
	}

	// A cluster whose settings lack the recipients.
	setSchedule(t, n.Client(), &adminpb.ClusterSettings{BackupRecipients: new(""), BackupIntervalMs: new(uint64(100))})
	wantExit(t, 11, "--allow-plaintext", "", through(n, "create", dir, "--full")...)
	n.Close()
	n.Reconfigure(func(c *config.Config) { c.Backups.AllowedURLs = []string{dir} })
	n.Restart()
	awaitFailure(t, n, "--allow-plaintext")
	wantOnlyEncrypted(t, dir)
	createBesideSchedule(t, dir, n, "--allow-plaintext")
	putAndBackUp(t, n, "readable")
}
