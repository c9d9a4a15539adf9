package backup

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// importedNode returns a stopped node that has imported /etcd and has then written /hawser.
func importedNode(t *testing.T) *testcluster.Node {
	t.Helper()
	h := newHawser(t, 1, 0)
	n := h.Nodes[0]
	etcd := startEtcd(t, etcdtools.Server.Path(t), n.Dir())
	must(dial(t, etcd.Endpoint, "").Put(t.Context(), "/etcd", ""))(t)
	etcd.Stop()
	must(h.start().Nodes[0].Client().Put(t.Context(), "/hawser", ""))(t)
	n.Close()
	return n
}

// putEtcdFilesBack follows docs/reference/migration.md.
func putEtcdFilesBack(t *testing.T, dir string) {
	t.Helper()
	snap := filepath.Join(dir, "member", "snap")
	check(t, errors.Join(os.Remove(snap), os.Rename(snap+".imported", snap)))
}

// asImportedEarlier makes the directory what a release that left etcd's files in place made of it.
func asImportedEarlier(t *testing.T, dir string) {
	t.Helper()
	putEtcdFilesBack(t, dir)
	record := filepath.Join(dir, "IMPORTED")
	signature, _, _ := strings.Cut(string(must(os.ReadFile(record))(t)), "\n")
	check(t, os.WriteFile(record, []byte(signature+"\n"), 0o600))
}

func wantNoDatabaseToCopy(t *testing.T, dir string) {
	t.Helper()
	if _, err := os.Lstat(etcdfile.DatabasePath(dir)); err == nil {
		t.Fatal("etcd's outdated database can still be copied")
	}
}

func wantKey(t *testing.T, endpoint, key string, count int64) {
	t.Helper()
	if got := must(dial(t, endpoint, "").Get(t.Context(), key))(t).Count; got != count {
		t.Errorf("%s exists %d times, want %d", key, got, count)
	}
}

// wantEtcdRefuses checks that etcd exits on dir. It would serve outdated data or none.
func wantEtcdRefuses(t *testing.T, binary, dir string) {
	t.Helper()
	client := "http://" + ports.Loopback(t)
	cmd := exec.CommandContext(t.Context(), binary, "--data-dir", dir, "--listen-peer-urls", "http://"+ports.Loopback(t),
		"--listen-client-urls", client, "--advertise-client-urls", client)
	var log strings.Builder
	cmd.Stderr = &log
	check(t, child.Start(cmd))
	defer time.AfterFunc(hangLimit, func() { _ = cmd.Process.Kill() }).Stop()
	if err := cmd.Wait(); err == nil || !strings.Contains(log.String(), "not a directory") {
		t.Fatalf("etcd ended with %v:\n%s", err, log.String())
	}
}

func TestImportSetsEtcdsDatabaseAside(t *testing.T) {
	t.Parallel()
	n := importedNode(t)
	wantNoDatabaseToCopy(t, n.Dir())
	wantEtcdRefuses(t, etcdtools.Server.Path(t), n.Dir())
	n.Restart()
	wantKey(t, address(n), "/hawser", 1)
	n.Close()

	// Whoever puts the database back, or restores the same state again, does not want Hawser's.
	putEtcdFilesBack(t, n.Dir())
	wantRejected(t, n, "etcd data that was not imported")
	etcd := startEtcd(t, etcdtools.Server.Path(t), n.Dir())
	wantKey(t, etcd.Endpoint, "/etcd", 1)
	wantKey(t, etcd.Endpoint, "/hawser", 0)
}

func TestSetAsideDatabaseWithoutHawsersFilesIsExplained(t *testing.T) {
	t.Parallel()
	n := importedNode(t)
	for _, name := range []string{"HAWSER", "IMPORTED", "engine"} {
		check(t, os.RemoveAll(filepath.Join(n.Dir(), name)))
	}
	wantRejected(t, n, "snap.imported")
	putEtcdFilesBack(t, n.Dir())
	n.Restart()
	wantKey(t, address(n), "/etcd", 1)
}

func TestDirectoryThatAnEarlierReleaseImported(t *testing.T) {
	t.Parallel()
	n := importedNode(t)
	// These tools open the database for writing, and change no data.
	for _, args := range [][]string{nil, {"hashkv", etcdfile.DatabasePath(n.Dir())}, {"defrag", "--data-dir", n.Dir()}} {
		asImportedEarlier(t, n.Dir())
		if args != nil {
			run(t, etcdtools.Etcdutl.Path(t), args...)
		}
		n.Restart()
		wantNoDatabaseToCopy(t, n.Dir())
		wantKey(t, address(n), "/hawser", 1)
		n.Close()
	}

	// A change that takes no revision counts too.
	asImportedEarlier(t, n.Dir())
	etcd := startEtcd(t, etcdtools.Server.Path(t), n.Dir())
	must(dial(t, etcd.Endpoint, "").RoleAdd(t.Context(), "new"))(t)
	etcd.Stop()
	wantRejected(t, n, "etcd data that was not imported")
}

func TestImportAfterRejectedMemberChanges(t *testing.T) {
	t.Parallel()
	for _, binary := range etcdBinaries(t) {
		t.Log(binary)
		h := newHawser(t, 1, 0)
		etcd := startEtcd(t, binary, h.Nodes[0].Dir())
		c, ctx := dial(t, etcd.Endpoint, ""), t.Context()
		self := must(c.MemberList(ctx))(t).Members[0]
		learner := must(c.MemberAddAsLearner(ctx, []string{"http://" + ports.Loopback(t)}))(t).Member
		if _, err := c.MemberAddAsLearner(ctx, []string{"http://" + ports.Loopback(t)}); err == nil {
			t.Fatal("etcd accepted a second learner")
		}
		must(c.MemberRemove(ctx, learner.ID))(t)
		must(c.Put(ctx, "/etcd", ""))(t)
		if _, err := c.MemberUpdate(ctx, 1, []string{"http://" + ports.Loopback(t)}); !errors.Is(err, rpctypes.ErrMemberNotFound) {
			t.Fatalf("an update of an unknown member: %v", err)
		}
		if _, err := c.MemberAddAsLearner(ctx, self.PeerURLs); !errors.Is(err, rpctypes.ErrPeerURLExist) {
			t.Fatalf("a member with a URL in use: %v", err)
		}
		etcd.Stop()
		wantKey(t, address(h.start().Nodes[0]), "/etcd", 1)
	}
}
