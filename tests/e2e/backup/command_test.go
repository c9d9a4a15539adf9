package backup

import (
	"bufio"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// wantExit runs `hawser backup`, after the shell commands in before, and checks how it fails.
func wantExit(t *testing.T, code int, text, before string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-c", before + `exec "$@"`, "sh", compat.HawserBinary(t), "backup"}, args...)...)
	if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) {
		t.Errorf("%q: want exit code %d and %q, got %d and:\n%s", args, code, text, cmd.ProcessState.ExitCode(), out)
	}
}

func TestBackupCommands(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }}), filepath.Join(t.TempDir(), "backups")
	populate(t, address(n))
	root, binary := dial(t, address(n), "root"), compat.HawserBinary(t)
	create := []string{"create", dir, "--endpoints", address(n), "--dial-timeout", "1m", "--command-timeout", "1m"}
	wantExit(t, 1, "role root", "", append(create, "--user", "alice:alice")...)
	create = append(create, "--user", "root:root")
	// A limit on the size of files stands for a full disk.
	const fullDisk = "ulimit -f 1; "
	wantExit(t, 1, "cannot write the backup", fullDisk, create...)
	if entries := must(os.ReadDir(dir))(t); len(entries) > 0 {
		t.Errorf("a failed backup left %v", entries)
	}
	wantExit(t, 5, "no backup found", "", "list", dir)

	follower := exec.CommandContext(t.Context(), binary, append([]string{"backup"}, append(create, "--follow", "--interval", "20ms", "-o", "json")...)...)
	lines := bufio.NewScanner(must(follower.StdoutPipe())(t))
	check(t, child.Start(follower))
	await := func(kind string, revision int64) {
		for file := (struct {
			Kind     string
			Revision int64
		}{}); file.Kind != kind || file.Revision < revision; check(t, json.Unmarshal(lines.Bytes(), &file)) {
			if !lines.Scan() {
				t.Fatal("the backup has ended: ", follower.Wait())
			}
		}
	}
	await("full", 0)
	wantExit(t, 7, "another process", "", create...)
	must(root.UserAdd(t.Context(), "bob", "bob"))(t)
	await("incremental", writeHistory(t, root, 3, 40))
	check(t, follower.Process.Signal(syscall.SIGTERM))
	check(t, follower.Wait())
	wantExit(t, 0, "up to date", "", create...)
	wantExit(t, 0, `"last_revision"`, "", "verify", dir, "-o", "json")

	h := newHawser(t, 3, 0)
	h.restorePoint(find(t, dir, archive.Selector{}))
	wantSame(t, "the restored cluster", observe(t, address(h.start().Nodes[2])), observe(t, address(n)))

	target := filepath.Join(t.TempDir(), "restored")
	restore := []string{"restore", dir, "--data-dir", target}
	wantExit(t, 7, "not empty", "", "restore", dir, "--data-dir", dir)
	wantExit(t, 7, "--existing", "", append([]string{"restore", "--prefix", "/k/"}, create[1:]...)...)
	wantExit(t, 2, "add --prefix", "", append(restore, "--endpoints", address(n))...)
	wantExit(t, 5, "for revision 100000", "", append(restore, "--revision", "100000")...)
	wantExit(t, 5, "at or before", "", append(restore, "--time", "2001-01-01T00:00:00Z")...)
	wantExit(t, 1, "file too large", fullDisk, restore...)
	full := filepath.Join(dir, find(t, dir, archive.Selector{}).Files[0].Name())
	content := must(os.ReadFile(full))(t)
	content[100]++
	check(t, os.WriteFile(full, content, 0o600))
	wantExit(t, 8, "is altered", "", "verify", dir)
	wantExit(t, 8, "is altered", "", restore...)
	check(t, os.Remove(full))
	wantExit(t, 8, "is missing", "", "list", dir)
	wantExit(t, 8, "is missing", "", restore...)
	if _, err := os.Stat(target); !os.IsNotExist(err) {
		t.Errorf("the failed restores left their directory: %v", err)
	}
}
