package main

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// newScheduledRig returns once the cluster has finished a scheduled backup in dir.
func newScheduledRig(t *testing.T, withTenant bool) (r *undoRig, dir string) {
	dir = t.TempDir()
	r = newUndoRig(t, testcluster.Options{Configure: func(c *config.Config) { c.Backups.AllowedURLs = []string{dir} }})
	if withTenant {
		r.enableAuth()
	}
	r.expect(0, "", "cluster", "set", "backup-interval=20m", "backup-url="+dir)
	testcluster.Wait(t, func() string { return "a backup" }, func() bool { return r.node.Inside().Core().BackupProgress.State().GetRevision() > 0 })
	return r, dir
}

// lockBackups keeps the cluster from adding a backup.
func lockBackups(t *testing.T, dir string) (locked *archive.Dir) {
	testcluster.Wait(t, func() string { return "the lock" }, func() bool {
		var err error
		locked, err = testcluster.LockBackups(dir)
		return err == nil
	})
	return locked
}

// closeOnWait is a stderr that closes something when a command says that it waits.
type closeOnWait struct {
	text   bytes.Buffer
	closer io.Closer
}

func (w *closeOnWait) Write(b []byte) (int, error) {
	if w.closer != nil && bytes.Contains(b, []byte("Waiting")) {
		_ = w.closer.Close()
	}
	return w.text.Write(b)
}

func TestUndoAwaitsTheBackupOfACompaction(t *testing.T) {
	r, dir := newScheduledRig(t, false)
	locked := lockBackups(t, dir)
	good := r.put("/app/k", "good")
	r.del("/app/k")
	r.check(r.client.Compact(t.Context(), r.put("other", "")))
	undo := func(timeout string, closer io.Closer) (code int, text string) {
		stderr := &closeOnWait{closer: closer}
		code = (&app{stdout: io.Discard, stderr: stderr}).run([]string{"undo", "/app/k", "--to", revisionText(good), "--yes",
			"--endpoints", r.node.Inside().ClientAddr(), "--dial-timeout", "2m", "--command-timeout", timeout})
		return code, stderr.text.String()
	}
	if code, text := undo("1s", nil); code != exitPrecondition || !strings.Contains(text, "Run the command again") || strings.Contains(text, "To keep more") {
		t.Errorf("while the backup cannot finish: code %d, %s", code, text)
	}
	if code, text := undo("1m", locked); code != 0 || !strings.Contains(text, "Waiting") {
		t.Errorf("code %d, %s", code, text)
	}
	r.wantValues("/app/", map[string]string{"/app/k": "good"})
}

// With tenants, a compaction does not bring the next backup forward.
func TestUndoSaysWhenADistantBackupIsDue(t *testing.T) {
	r, dir := newScheduledRig(t, true)
	good := revisionText(r.put("/app/k", "good"))
	r.del("/app/k")
	r.check(r.client.Compact(t.Context(), r.put("other", "")))
	r.expect(exitPrecondition, "^Error: .*will have it. That begins in [12].m.*hawser backup create "+dir, "undo", "/app/k", "--to", good, "--yes")
	testcluster.Wait(t, func() string { return "the lock, which a pruning may hold" }, func() bool {
		code, _, _ := r.exec("backup", "create", dir)
		return code == 0
	})
	r.undo("/app/k", "--to", good)
	r.wantValues("/app/", map[string]string{"/app/k": "good"})
}

func TestAdviceKnowsOfScheduledBackups(t *testing.T) {
	root, dir := newScheduledRig(t, true)
	defer lockBackups(t, dir).Close()
	good := revisionText(root.put("/app/k", "good"))
	root.del("/app/k")
	root.compact()
	out := root.as("app").expect(exitNotFound, "It has scheduled backups.*Ask such a user", "undo", "/app/k", "--to", good, "--yes")
	if strings.Contains(out, dir) || strings.Contains(out, "backup-url") {
		t.Errorf("a limited user is told: %s", out)
	}
	root.expect(0, "", "cluster", "set", "backup-interval=1s")
	root.expect(exitNotFound, "scheduled backups are failing", "undo", "/app/k", "--to", good, "--yes")
}
