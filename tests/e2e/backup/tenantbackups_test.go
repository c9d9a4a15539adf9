package backup

import (
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
)

// hawser runs a command as a user, and checks its exit code and a part of its output.
func (w *withTenants) hawser(user string, code int, text string, args ...string) {
	w.t.Helper()
	cmd := exec.CommandContext(w.t.Context(), compat.HawserBinary(w.t),
		append(args, "--endpoints", address(w.Node), "--user", user+":"+user, "--dial-timeout", "1m", "--command-timeout", "1m")...)
	if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) {
		w.t.Fatalf("%q: want exit code %d and %q, got %d and:\n%s", args, code, text, cmd.ProcessState.ExitCode(), out)
	}
}

// add creates a tenant with a user of its name, and returns a client of that user.
func (w *withTenants) add(name string) *clientv3.Client {
	must(w.root.UserAdd(w.t.Context(), name, name))(w.t)
	w.create(name)
	return dial(w.t, address(w.Node), name)
}

func TestTenantTakesItsOwnBackups(t *testing.T) {
	t.Parallel()
	ctx, dir, w := t.Context(), t.TempDir(), startWithTenants(t)
	putWithID(t, w.b, "", usedLease)
	writeHistory(t, w.b, 1, 20)
	w.hawser("b", 0, "Wrote full", "backup", "create", dir)
	wide := map[string]clientv3.LeaseID{"wide": -7}
	putWithID(t, w.b, "wide", -7)
	must(w.a.Compact(ctx, must(w.a.Put(ctx, "neighbour", "v"))(t).Header.Revision))(t)
	writeHistory(t, w.b, 2, 20)
	w.hawser("b", 0, "Wrote incremental", "backup", "create", dir)
	w.hawser("b", 0, "up to date", "backup", "create", dir)

	// The backup is a whole cluster without users.
	h := newHawser(t, 1, 0)
	h.restorePoint(find(t, dir, archive.Selector{}))
	own := h.start().Nodes[0].Client()
	wantSame(t, "a cluster from the tenant's backup", describeKeys(t, own), describeKeys(t, w.b))
	wantSame(t, "its leases", contentsOf(t, own), contentsOf(t, w.b))

	want := tenantView(t, w.b)
	must(w.b.Revoke(ctx, -7))(t)
	must(w.b.Compact(ctx, must(w.b.Put(ctx, "mistake", "v"))(t).Header.Revision))(t)
	w.hawser("b", 0, "deleted: 1", "backup", "restore", dir, "--prefix=", "--existing=replace", "--yes")
	wantSame(t, "the tenant after its own restore", tenantView(t, w.b), want)
	wantLeases(t, "its own restore", w.b, wide)
	c := w.add("c")
	for _, prefix := range []string{"", "/", "/b/", "/b/w"} {
		w.hawser("root", 7, "--to-tenant NAME", "backup", "restore", dir, "--prefix="+prefix, "--existing=replace", "--yes")
	}
	wantSame(t, "the tenant after root's mistakes", tenantView(t, w.b), want)
	w.hawser("root", 0, "Restored", "backup", "restore", dir, "--prefix=", "--to-tenant=c")
	w.hawser("root", 0, "deleted: 0", "backup", "restore", dir, "--prefix=", "--to-prefix=/c/", "--existing=replace", "--yes")
	wantLeases(t, "root's restore into another tenant", c, wide)
	w.hawser("b", 0, "were compacted", "backup", "create", dir)
	w.hawser("a", 0, "and this is cluster", "backup", "create", dir)

	// The history of a prefix from before its tenant stays closed.
	stream := must(adminpb.NewAdminClient(w.b.ActiveConnection()).Backup(ctx, &adminpb.BackupRequest{AfterRevision: 1}))(t)
	if got, err := stream.Recv(); !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		t.Errorf("the changes since revision 1: %v, %v", got, err)
	}
}

func TestTenantsStreamHasNoNeighbourAndNoEarlierHistory(t *testing.T) {
	t.Parallel()
	ctx, w := t.Context(), startWithTenants(t)
	for _, kv := range [][2]string{{"/c/kept", "secret"}, {"/c/gone", "secret"}, {"/c/kept", "first"}, {"/c/", "secret"}, {"/c0", "secret"}} {
		must(w.root.Put(ctx, kv[0], kv[1]))(t)
	}
	must(w.root.Delete(ctx, "/c/gone"))(t)
	c := w.add("c")
	must(w.b.Put(ctx, "neighbour", "secret"))(t)
	must(c.Put(ctx, "kept", "second"))(t)
	source, _, err := online.Cluster{Conn: c.ActiveConnection(), Timeout: time.Minute}.Open(ctx)
	check(t, err)
	defer source.Close()
	var got []string
	check(t, source.Each(func(v *mvcc.Version) error {
		got = append(got, string(v.Key)+"="+string(v.Value))
		return nil
	}))
	if want := []string{"kept=second", "kept=first"}; !slices.Equal(got, want) || len(source.Auth.Snapshot().Users) > 0 {
		t.Errorf("the stream has %q and the users %v, want %q", got, source.Auth.Snapshot().Users, want)
	}
}

func TestTenantContinuesAnEncryptedBackupWithinItsLimit(t *testing.T) {
	t.Parallel()
	w := startWithTenants(t)
	must(w.root.Put(t.Context(), "/c/first", "v"))(t)
	c := w.add("c")
	for id := range clientv3.LeaseID(30) {
		putWithID(t, c, "", id+1)
	}
	create := []string{"backup", "create", t.TempDir(), "--recipient", must(age.GenerateX25519Identity())(t).Recipient().String()}
	w.hawser("root", 0, "", "tenant", "set", "c", "--requests-per-second=20")
	w.hawser("c", 0, "Wrote full", create...)
	for range 2 {
		must(w.root.Put(t.Context(), "/c/later", "v"))(t)
		w.hawser("c", 0, "Wrote incremental", create...)
	}
}

func TestPrefixIsRestoredElsewhere(t *testing.T) {
	t.Parallel()
	dir, w := t.TempDir(), startWithTenants(t)
	putWithID(t, w.b, "wide", 1<<50)
	must(w.root.Put(t.Context(), "/b/", "only root sees this"))(t)
	want, c := tenantView(t, w.b), w.add("c")
	w.backUp(dir)
	restore := func(code int, text string, flags ...string) {
		t.Helper()
		w.hawser("root", code, text, append([]string{"backup", "restore", dir, "--prefix=/b/"}, flags...)...)
	}
	restore(5, "does not exist", "--to-tenant=d")
	restore(7, "has keys", "--to-tenant=a")
	restore(11, `user "c" of tenant "c"`, "--to-tenant=c")
	restore(0, "written: 3", "--to-tenant=c", "--allow-exposed-keys")
	wantSame(t, "the other tenant", tenantView(t, c), want)
	must(c.Revoke(t.Context(), 1<<50))(t)
	restore(0, "was left out", "--to-prefix=", "--existing=keep")
	wantLeases(t, "a restore outside the tenants", w.root, map[string]clientv3.LeaseID{"wide": 1 << 50})
	wantSame(t, "the original", tenantView(t, w.b), want)

	must(w.b.Put(t.Context(), "old/stray", "v"))(t)
	restore(0, "written: 3, kept: 0, deleted: 1, leases granted: 0", "--to-tenant=b", "--to-prefix=old/", "--existing=replace", "--yes")
	if got := must(w.b.Get(t.Context(), "old/wide"))(t).Kvs; len(got) != 1 || got[0].Lease != 1<<50 {
		t.Errorf("the copy within the tenant is %v", got)
	}
}
