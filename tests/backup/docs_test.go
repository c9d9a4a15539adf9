package backup

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/etcdtools"
	"github.com/hawser-kv/hawser/tests/ports"
	"github.com/hawser-kv/hawser/tests/testcluster"
)

var (
	shellBlock  = regexp.MustCompile("(?ms)^```sh\n(.*?)^```$")
	pageAddress = regexp.MustCompile(`(?:[0-9.]{7,}|localhost):[0-9]+`)
	hashLine    = regexp.MustCompile(`(?m)^127\.0\.0\.1:\d+, (\d+), `)
)

// runPage runs the shell blocks of manual pages as one script, and returns its output. Their
// first server is the given one, and their other addresses become reserved ports.
func runPage(t *testing.T, server string, pages ...string) string {
	dir := testcluster.Dir(t)
	bin := t.TempDir()
	for name, path := range map[string]string{
		"hawser": compat.HawserBinary(t), "etcd": etcdtools.Server.Path(t),
		"etcdctl": etcdtools.Etcdctl.Path(t), "etcdutl": etcdtools.Etcdutl.Path(t),
	} {
		check(t, os.Symlink(path, filepath.Join(bin, name)))
	}
	script := "trap 'kill $(jobs -p); wait' EXIT\n"
	// Some commands of etcdctl start their timeout before they read the environment.
	script += `etcdctl() { env -u ETCDCTL_COMMAND_TIMEOUT etcdctl --command-timeout 2m "$@"; }` + "\n"
	var text []byte
	for _, page := range pages {
		text = append(text, must(os.ReadFile(filepath.Join("../../docs", page)))(t)...)
	}
	for _, block := range shellBlock.FindAllStringSubmatch(string(text), -1) {
		for line := range strings.Lines(block[1]) {
			if strings.HasSuffix(line, "&\n") && !strings.Contains(line, "--listen-peer-urls") && !strings.HasPrefix(line, "hawser backup") {
				line = strings.TrimSuffix(line, "&\n") + "--listen-peer-urls http://" + ports.Loopback(t) + " &\n"
			}
			script += line
		}
	}
	reserved := map[string]string{"127.0.0.1:2379": server}
	script = pageAddress.ReplaceAllStringFunc(script, func(address string) string {
		if reserved[address] == "" {
			reserved[address] = ports.Loopback(t)
		}
		return reserved[address]
	})
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-c", script)
	// The timeouts make etcdctl wait for the servers that the script has just started.
	cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "ETCDCTL_DIAL_TIMEOUT=2m", "ETCDCTL_COMMAND_TIMEOUT=2m"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s\n%s", pages, err, out, stderr.String()[max(0, stderr.Len()-4000):])
	}
	return string(out)
}

// wantOutput checks how often the test's key was listed, and that the hashes are all equal.
func wantOutput(t *testing.T, out string, listings, hashes int) {
	t.Helper()
	found := hashLine.FindAllStringSubmatch(out, -1)
	ok := strings.Count(out, "/greeting\n") == listings && len(found) == hashes
	for _, m := range found {
		ok = ok && m[1] == found[0][1]
	}
	if !ok {
		t.Errorf("want %d listings and %d equal hashes in:\n%s", listings, hashes, out)
	}
}

func TestBackupPage(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{})
	must(n.Client().Put(t.Context(), "/greeting", "hello"))(t)
	out := runPage(t, address(n), "backup.md", "recovery.md")
	wantOutput(t, out, 2, 3)
	for _, want := range []string{"Wrote full", "Created recovered", "Wrote incremental", "Restored revision 2 of backup", "/app/mode\nfast\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("want %q in:\n%s", want, out)
		}
	}
}

func TestMigrationPage(t *testing.T) {
	t.Parallel()
	etcd := etcdtools.StartEtcd(t)
	must(dial(t, etcd.Endpoint, "").Put(t.Context(), "/greeting", "hello"))(t)
	wantOutput(t, runPage(t, etcd.Endpoint, "migration.md"), 1, 4)
}

func TestStatusPrintsWhatEtcdutlPrints(t *testing.T) {
	path := smallSnapshot(t, 10)
	for _, format := range []string{"simple", "fields"} {
		args := []string{"snapshot", "status", path, "-w", format}
		if got, want := run(t, compat.HawserBinary(t), args...), run(t, etcdtools.Etcdutl.Path(t), args...); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
