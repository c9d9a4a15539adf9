package upgrade

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// importedModRevision is the mod revision that the key b of startImported has had at its source.
const importedModRevision = 3

// startImported starts a cluster of this release with the imported tenant a, and returns its endpoint.
func startImported(t *testing.T) string {
	n := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }}).Nodes[0]
	testcluster.Wait(t, func() string { return "cluster version 6" }, func() bool { return n.Inside().Core().Version.Current() >= placementpb.Version6 })
	ctx, c, endpoint := t.Context(), n.Client(), n.Inside().ClientAddr()
	for _, key := range []string{"a", "b", "c"} {
		must(t)(c.Put(ctx, key, "v"))
	}
	snapshot := saveSnapshot(t, c)
	for _, user := range []string{"root", "a"} {
		must(t)(c.UserAdd(ctx, user, rootPassword))
	}
	must(t)(c.UserGrantRole(ctx, "root", "root"))
	must(t)(c.AuthEnable(ctx))
	succeed(t, endpoint, "tenant", "create", "a", "--prefix", "a/", "--users", "a")
	succeed(t, endpoint, "tenant", "import", "a", "--snapshot", snapshot)
	return endpoint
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

// Release 0.6.0 copies the tenant's row, which says that it keeps source revisions, and its versions without them.
func TestStandbyOfAnEarlierReleaseLacksSourceRevisions(t *testing.T) {
	old, link := releasedBinary(t, version5Release.commit), filepath.Join(t.TempDir(), "hawser")
	ctx, source := t.Context(), startImported(t)
	check(t, os.Symlink(old, link))
	cluster := processes.Run(t, processes.Options{Binary: link, Dir: t.TempDir(), Members: 1})
	standby := cluster.Members[0]
	await := func(what string, done func() bool) {
		t.Helper()
		testcluster.Wait(t, func() string { return what + ":\n" + standby.Log(4<<10) }, done)
	}
	follows := func(times int) func() bool {
		return func() bool { return strings.Count(standby.Log(1<<20), "following the source") >= times }
	}
	await("the start of following", func() bool {
		_, code := command(t, old, "follow", "start", "--endpoints", standby.Client, "--source", source, "--source-user", "root:"+rootPassword)
		return code == 0 || follows(1)()
	})
	await("the load", follows(1))
	saved := saveSnapshot(t, connect(t, "root", rootPassword, standby.Client))

	check(t, standby.Terminate(ctx))
	check(t, os.Remove(link))
	check(t, os.Symlink(compat.HawserBinary(t), link))
	check(t, standby.Start())
	await("the upgraded standby", follows(2))
	succeed(t, standby.Client, "upgrade", "finish")
	if out, code := hawser(t, standby.Client, "follow", "promote"); code == 0 || !strings.Contains(out, `tenant "a"`) || !strings.Contains(out, "from an empty cluster") {
		t.Errorf("the promotion: exit code %d: %s", code, out)
	} else {
		must(t)(connect(t, "a", rootPassword, source).Put(ctx, "c", "the source is still the writer"))
		succeed(t, source, "follow", "fence")
		succeed(t, standby.Client, "follow", "stop")
		succeed(t, standby.Client, "follow", "promote", "--force")
	}
	wantNoWrongCompare(t, standby.Client)
	wantLossReported(t, "snapshot", "restore", saved)
}

func TestBackupByAnEarlierReleaseLacksSourceRevisions(t *testing.T) {
	old, source := releasedBinary(t, version5Release.commit), startImported(t)
	backups := filepath.Join(t.TempDir(), backupsDir)
	if out, code := command(t, old, append([]string{"backup", "create", backups}, asRoot(source)...)...); code != 0 {
		t.Fatalf("backup create: exit code %d: %s", code, out)
	}
	wantLossReported(t, "backup", "restore", backups, "--bump-revision", "0")

	whole := filepath.Join(t.TempDir(), backupsDir)
	succeed(t, source, "backup", "create", whole)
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
