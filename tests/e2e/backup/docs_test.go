package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/runbook"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

var hashLine = regexp.MustCompile(`(?m)^127\.0\.0\.1:\d+, (\d+), `)

// runPage runs the shell blocks of reference pages as one script, and returns its output. Their
// first server is the given one, and their other addresses become reserved ports.
func runPage(t *testing.T, server string, pages ...string) string {
	var text string
	for _, page := range pages {
		text += readPage(t, page)
	}
	return runBlocks(t, server, text)
}

func readPage(t *testing.T, page string) string {
	return string(must(os.ReadFile(filepath.Join("../../../docs/reference", page)))(t))
}

// runBlocks is runPage for any text.
func runBlocks(t *testing.T, server, text string) string {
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
	for _, block := range runbook.Fenced(text, "sh") {
		for line := range strings.Lines(block) {
			if strings.HasSuffix(line, "&\n") && !strings.Contains(line, "--listen-peer-urls") && !strings.HasPrefix(line, "hawser backup") {
				line = strings.TrimSuffix(line, "&\n") + "--listen-peer-urls http://" + ports.Loopback(t) + " &\n"
			}
			script += line
		}
	}
	reserved := map[string]string{"127.0.0.1:2379": server}
	script = runbook.Address.ReplaceAllStringFunc(script, func(address string) string {
		if reserved[address] == "" {
			reserved[address] = ports.Loopback(t)
		}
		return reserved[address]
	})
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	cmd := runbook.Command(ctx, dir, script)
	// The timeouts make etcdctl wait for the servers that the script has just started.
	cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "ETCDCTL_DIAL_TIMEOUT=2m", "ETCDCTL_COMMAND_TIMEOUT=2m"}
	return runbook.Output(t, cmd)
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
	// The live migration comes last, because it leaves etcd fenced.
	live, bySnapshot, _ := strings.Cut(readPage(t, "migration.md"), "\n## From etcd\n")
	wantOutput(t, runBlocks(t, etcd.Endpoint, bySnapshot), 1, 4)
	wantInOrder(t, runBlocks(t, etcd.Endpoint, live), "Following etcd", "/app/store\nhawser\n", "forwarded", "Promoted at revision 3", "OK\n")
	if _, err := dial(t, etcd.Endpoint, "").Put(t.Context(), "/greeting", "late"); !errors.Is(err, rpctypes.ErrCorrupt) {
		t.Errorf("a put at etcd after the promotion: %v", err)
	}
}

func TestStandbyPage(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{})
	must(n.Client().Put(t.Context(), "/greeting", "hello"))(t)
	wantInOrder(t, runPage(t, address(n), "standby.md"), "Following Hawser", "/greeting\n", "Promoted at", "Following Hawser", "Promoted at",
		"Following Hawser", "Stopped following", "Promoted by force", "Fenced at", "Following Hawser")
	site := must(n.Client().Get(t.Context(), "/site", clientv3.WithSerializable()))(t)
	if site.Count != 1 || site.Header.Revision < 1_000_000_000 {
		t.Errorf("the first cluster ends with %v", site)
	}
}

func wantInOrder(t *testing.T, out string, texts ...string) {
	t.Helper()
	rest, found := out, false
	for _, text := range texts {
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Fatalf("want %q next in:\n%s", text, out)
		}
	}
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
