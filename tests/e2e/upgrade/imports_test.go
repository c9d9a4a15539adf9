package upgrade

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// importedModRevision is the mod revision that the key b of the imported tenant has had at its source.
const importedModRevision = 3

// lossyCopies is a cluster with the imported tenant a, and what release 0.6.0 has made of it: a standby, that
// standby's snapshot, and a backup. They have the tenant's row, which says that it keeps source
// revisions, and its versions without them.
var lossyCopies = followerFixture{commit: "05564a2", source: "127.0.8.6:12379"}

const (
	lossyCopiesFile = "testdata/05564a2-imported.zip"
	lossySnapshot   = "snapshot"
)

// TestWriteImportFixture writes the fixture if it is missing.
func TestWriteImportFixture(t *testing.T) {
	if _, err := os.Stat(lossyCopiesFile); err == nil {
		return
	}
	old, importer := releasedBinary(t, lossyCopies.commit), releasedBinary(t, oldRelease)
	ctx, dir, node := t.Context(), testcluster.Dir(t), fixture{nodes: 1, leasesAndAuth: true}
	sourceDir, standbyDir := filepath.Join(dir, "source"), filepath.Join(dir, "follower")
	check(t, errors.Join(os.Mkdir(sourceDir, 0o700), os.Mkdir(standbyDir, 0o700)))
	source, standby := node.startAt(t, importer, sourceDir, func() string { return lossyCopies.source }), node.start(t, old, standbyDir)
	run := func(binary string, s *servers, args ...string) {
		if out, code := command(t, binary, append(args, asRoot(s.endpoints[0])...)...); code != 0 {
			t.Fatalf("%s: exit code %d: %s", args[:2], code, out)
		}
	}
	c := connect(t, "", "", source.endpoints[0])
	for _, key := range []string{"a", "b", "c"} {
		must(t)(c.Put(ctx, key, "v"))
	}
	snapshot := saveSnapshot(t, c)
	for _, user := range []string{"root", "a"} {
		must(t)(c.UserAdd(ctx, user, rootPassword))
	}
	must(t)(c.UserGrantRole(ctx, "root", "root"))
	must(t)(c.AuthEnable(ctx))
	run(importer, source, "tenant", "create", "a", "--prefix", "a/", "--users", "a")
	run(importer, source, "tenant", "import", "a", "--snapshot", snapshot)
	run(old, source, "backup", "create", filepath.Join(dir, backupsDir))
	_, _ = command(t, old, "follow", "start", "--endpoints", standby.endpoints[0], "--source", lossyCopies.source, "--source-user", "root:"+rootPassword)
	standby.awaitLog(t, "following the source") // The command may fail once the standby has the users.
	check(t, os.Rename(saveSnapshot(t, connect(t, "root", rootPassword, standby.endpoints[0])), filepath.Join(dir, lossySnapshot)))
	standby.stop(syscall.SIGTERM)
	source.stop(syscall.SIGTERM)
	pack(t, dir, lossyCopiesFile)
}

// saveSnapshot returns the path of a client's snapshot.
func saveSnapshot(t *testing.T, c *clientv3.Client) string {
	stream, err := c.Snapshot(t.Context())
	check(t, err)
	content, err := io.ReadAll(stream)
	check(t, err)
	path := filepath.Join(t.TempDir(), "snapshot")
	check(t, os.WriteFile(path, content, 0o600))
	return path
}

// succeed is hawser for a command that must not fail.
func succeed(t *testing.T, endpoint string, args ...string) {
	t.Helper()
	if out, code := hawser(t, endpoint, args...); code != 0 {
		t.Fatalf("%s: exit code %d: %s", args, code, out)
	}
}

// wantNoWrongCompare requires that the unchanged key b neither seems changed nor is hidden, and can be swapped.
func wantNoWrongCompare(t *testing.T, endpoint string) {
	t.Helper()
	ctx, c := t.Context(), connect(t, "a", rootPassword, endpoint)
	for _, op := range []string{">", "!="} {
		if got, err := c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision("b"), op, importedModRevision)).Commit(); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("mod(b) %s %d: %v, %v", op, importedModRevision, got, err)
		}
	}
	if got, err := c.Get(ctx, "b", clientv3.WithMaxModRev(importedModRevision)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("b up to its mod revision: %v, %v", got, err)
	}
	shown, err := c.Get(ctx, "b")
	check(t, err)
	swap, err := c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision("b"), "=", shown.Kvs[0].ModRevision)).Then(clientv3.OpPut("b", "w")).Commit()
	if err != nil || !swap.Succeeded {
		t.Errorf("a compare-and-swap of %v: %v, %v", shown.Kvs[0], swap, err)
	}
}

func TestStandbyOfAnEarlierReleaseLacksSourceRevisions(t *testing.T) {
	ctx, dir := t.Context(), unpack(t, lossyCopiesFile)
	sources, standbys := lossyCopies.start(t, compat.HawserBinary(t), dir)
	source, standby := sources.endpoints[0], standbys.endpoints[0]
	standbys.awaitLog(t, "following the source")
	if out, code := hawser(t, standby, "follow", "promote"); code == 0 || !strings.Contains(out, `tenant "a"`) || !strings.Contains(out, "from an empty cluster") {
		t.Errorf("the promotion: exit code %d: %s", code, out)
	} else {
		must(t)(connect(t, "a", rootPassword, source).Put(ctx, "c", "the source is still the writer"))
		succeed(t, source, "follow", "fence")
		succeed(t, standby, "follow", "stop")
		succeed(t, standby, "follow", "promote", "--force")
	}
	wantNoWrongCompare(t, standby)
	wantLossReported(t, "snapshot", "restore", filepath.Join(dir, lossySnapshot))
}

func TestBackupByAnEarlierReleaseLacksSourceRevisions(t *testing.T) {
	dir := unpack(t, lossyCopiesFile)
	wantLossReported(t, "backup", "restore", filepath.Join(dir, backupsDir), "--bump-revision", "0")

	whole := filepath.Join(t.TempDir(), backupsDir)
	source, _ := lossyCopies.start(t, compat.HawserBinary(t), dir)
	succeed(t, source.endpoints[0], "backup", "create", whole)
	if out, code := command(t, compat.HawserBinary(t), "backup", "restore", whole, "--data-dir", filepath.Join(t.TempDir(), "data")); code != 0 || strings.Contains(out, "0.6.0") {
		t.Errorf("the restore of this release's backup: exit code %d: %s", code, out)
	}
}

// wantLossReported runs a restore of a copy that lacks the source revisions, and checks the restored cluster.
func wantLossReported(t *testing.T, restore ...string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	out, code := command(t, compat.HawserBinary(t), append(restore, "--data-dir", dir)...)
	if code != 0 || !strings.Contains(out, "0.6.0") || !strings.Contains(out, "--bump-revision") {
		t.Errorf("%s: exit code %d: %s", restore, code, out)
	}
	cluster := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: t.TempDir(), Members: 1, Flags: []string{"--data-dir", dir}})
	wantNoWrongCompare(t, cluster.Members[0].Client)
}
