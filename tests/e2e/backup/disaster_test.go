package backup

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// putAndBackUp returns the revision of a put that a backup covers.
func putAndBackUp(t *testing.T, n *testcluster.Node, value string) int64 {
	t.Helper()
	revision := must(n.Client().Put(t.Context(), "key", value))(t).Header.Revision
	awaitCovered(t, n, revision)
	return revision
}

// lostCluster returns the backups of a cluster that wrote "first" at a revision, and then "second".
func lostCluster(t *testing.T) (dir string, first int64) {
	dir = t.TempDir()
	n := startCluster(t, 1, scheduledIn(dir, nil)).Nodes[0]
	setSchedule(t, n.Client(), often(dir))
	first = putAndBackUp(t, n, "first")
	putAndBackUp(t, n, "second")
	n.Kill()
	return dir, first
}

func wantValue(t *testing.T, n *testcluster.Node, want string) {
	t.Helper()
	if got := must(n.Client().Get(t.Context(), "key"))(t).Kvs; len(got) != 1 || string(got[0].Value) != want {
		t.Fatalf("the key is %v, want %q", got, want)
	}
}

func wantRefusal(t *testing.T, n *testcluster.Node, texts ...string) {
	t.Helper()
	err := n.TryRestartUntil(deadline.Context(t))
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Fatalf("the start ended with %v, want %q", err, text)
		}
	}
}

func TestLeftoverRestoreRevisionDoesNotUndoLaterWrites(t *testing.T) {
	for name, bump := range map[string]*uint64{"bumped": nil, "with the history, and the old files deleted": new(uint64(0))} {
		t.Run(name, func(t *testing.T) {
			dir, first := lostCluster(t)
			oldFiles := must(filepath.Glob(filepath.Join(dir, "*.hbk")))(t)
			n := startCluster(t, 1, restoredFrom(dir, func(b *config.BackupConfig) { b.RestoreRevision, b.RestoreBump = first, bump })).Nodes[0]
			wantValue(t, n, "first")
			putAndBackUp(t, n, "after the restore")
			n.Kill()
			n.Lose()
			if bump != nil {
				wantRefusal(t, n, "--restore-revision")
				for _, file := range oldFiles {
					check(t, os.Remove(file))
				}
			}
			newest := newestIn(t, dir)
			wantRefusal(t, n, "remove --restore-revision", "--restore-ignore-newest="+newest.Last().Name())

			// The confirmation holds for one state of the location.
			n.Reconfigure(func(c *config.Config) { c.Backups.RestoreIgnoreNewest = newest.ID })
			wantRefusal(t, n, "remove --restore-revision")
			n.Reconfigure(func(c *config.Config) {
				c.Backups.RestoreIgnoreNewest, c.Backups.AllowedURLs = newest.Last().Name(), nil
			})
			n.Restart()
			wantValue(t, n, "first")
			n.Kill()
			n.Lose()
			n.Reconfigure(func(c *config.Config) { c.Backups.RestoreRevision, c.Backups.RestoreBackup = 0, newest.ID })
			n.Restart()
			wantValue(t, n, "after the restore")
		})
	}
}

func TestRestoreAllowEmptyNeedsAnEmptyLocation(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "renamed.hbk")
	check(t, os.WriteFile(file, []byte("data"), 0o600))
	for from, text := range map[string]string{file: "is not a directory", dir: "renamed.hbk"} {
		n := testcluster.NewCluster(t, 1, restoredFrom(from, func(b *config.BackupConfig) { b.RestoreAllowEmpty = true })).Nodes[0]
		wantRefusal(t, n, text)
	}
}

func TestSurvivorOfTwoLostDisksKeepsItsWrites(t *testing.T) {
	dir, _ := lostCluster(t)
	c := testcluster.NewCluster(t, 3, restoredFrom(dir, nil))
	killAtEnd(t, c.Nodes...)
	check(t, startAll(c.Nodes...))
	survivor, lost := c.Nodes[0], c.Nodes[1:]
	// The others will restore other data than they were founded with.
	putAndBackUp(t, survivor, "in a backup")
	createBesideSchedule(t, dir, survivor, "--take-over")
	defer blockLocation(t, survivor, dir)()
	must(survivor.Client().Put(t.Context(), "key", "in no backup"))(t)
	wantValue(t, survivor, "in no backup")
	for _, n := range lost {
		n.Kill()
		n.Lose()
	}
	wantRefusal(t, lost[0], "has lost its data", "writes that no backup has", "--force-new-cluster", "hawser recover")

	survivor.Kill()
	check(t, startAll(lost...))
	wantValue(t, lost[0], "in a backup")
	if err := survivor.TryRestartUntil(deadline.Context(t)); !errors.As(err, new(membership.MadeAnewError)) {
		t.Fatalf("the survivor's start ended with %v", err)
	}
	for _, n := range lost {
		n.Kill()
		n.Lose()
	}
	survivor.Reconfigure(func(c *config.Config) {
		c.ForceNewCluster, c.ElectionTimeout, c.HeartbeatInterval = true, 200*time.Millisecond, 20*time.Millisecond
	})
	survivor.Restart()
	wantValue(t, survivor, "in no backup")
}

func TestRestoredClusterBacksUpWithoutItsAbsentFounder(t *testing.T) {
	dir, _ := lostCluster(t)
	c := testcluster.NewCluster(t, 3, restoredFrom(dir, nil))
	killAtEnd(t, c.Nodes...)
	check(t, startAll(c.Nodes[:2]...))
	n := c.Nodes[0]
	putAndBackUp(t, n, "before the removal")
	response := must(http.Get("http://" + address(n) + "/metrics"))(t)
	defer response.Body.Close()
	metrics := string(must(io.ReadAll(response.Body))(t))
	for _, series := range []string{"\nhawser_backup_age_seconds ", "\nhawser_backup_interval_seconds 0.1\n", "\nhawser_backup_failing "} {
		if !strings.Contains(metrics, series) {
			t.Errorf("a restored cluster does not export %q", series)
		}
	}
	for _, m := range n.Inside().Core().Members.Known() {
		if m.Name == "n3" {
			testcluster.Wait(t, func() string { return "the removal" }, func() bool {
				_, _ = n.Client().MemberRemove(t.Context(), m.NodeId) // It is refused until both have been heard.
				return n.Inside().Core().Members.List().Removed(m.NodeId)
			})
		}
	}
	putAndBackUp(t, n, "after the removal")
	wantRefusal(t, c.Nodes[2], "was removed")
}
