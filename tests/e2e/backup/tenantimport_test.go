package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// contentsOf describes what an import keeps: keys and leases.
func contentsOf(t *testing.T, c *clientv3.Client) (facts []string) {
	for _, kv := range must(c.Get(t.Context(), "", clientv3.WithPrefix()))(t).Kvs {
		facts = append(facts, fmt.Sprintf("%q = %x, revisions %d and %d, version %d, lease %x", kv.Key, sha256.Sum256(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease))
	}
	for _, l := range must(c.Leases(t.Context()))(t).Leases {
		ttl := must(c.TimeToLive(t.Context(), l.ID, clientv3.WithAttachedKeys()))(t)
		facts = append(facts, fmt.Sprintf("lease %x for %d s with %d keys", l.ID, ttl.GrantedTTL, len(ttl.Keys)))
	}
	slices.Sort(facts)
	return facts
}

func TestTenantImportsASnapshotOfEtcd(t *testing.T) {
	t.Parallel()
	for _, binary := range etcdBinaries(t) {
		ctx, dir, etcd := t.Context(), t.TempDir(), startEtcd(t, binary, t.TempDir())
		populate(t, etcd.Endpoint)
		source, w := dial(t, etcd.Endpoint, "root"), startWithTenants(t)
		for _, waiter := range []string{"lock/c", "lock/a", "lock/b"} {
			must(source.Put(ctx, waiter, "", clientv3.WithLease(must(source.Grant(ctx, leaseTTL))(t).ID)))(t)
		}
		last := must(source.Put(ctx, "largest", strings.Repeat("v", 1536<<10-50)))(t).Header.Revision
		want, path, c := contentsOf(t, source), save(t, source), w.add("c")
		w.hawser("root", 0, "", "range", "split", "--hex", fmt.Sprintf("%x", "/c//k/\x0030"))
		w.backUp(dir)

		w.hawser("root", 7, "is not empty", "tenant", "import", "a", "--snapshot", path)
		w.hawser("root", 5, "does not exist", "tenant", "import", "d", "--snapshot", path)
		w.hawser("c", 1, "permission denied", "tenant", "import", "c", "--snapshot", path)
		w.hawser("root", 1, "--snapshot", "tenant", "import", "c", "--snapshot", binary)
		w.hawser("root", 7, "takes at most", "tenant", "import", "c", "--snapshot", path, "--bump-revision", fmt.Sprint(importmark.MaxNumber))
		w.hawser("root", 7, "no open import", "tenant", "import", "a", "--abandon")
		w.hawser("root", 0, "", "quota", "set", "/c/", "--bytes=1MiB")
		w.hawser("root", 7, "may have 1048576", "tenant", "import", "c", "--snapshot", path)
		w.hawser("root", 0, "", "quota", "set", "/c/", "--bytes=2MiB")
		w.hawser("root", 11, "would jump by", "tenant", "import", "c", "--snapshot", path, "--bump-revision=1000000000")
		w.hawser("root", 0, "Take a backup now", "tenant", "import", "c", "--snapshot", path, "--bump-revision=1000000000", "--allow-revision-jump")
		wantSame(t, "the tenant", contentsOf(t, c), want)

		last += 1e9
		if old := must(w.root.Get(ctx, "/c/", clientv3.WithPrefix(), clientv3.WithMaxModRev(last)))(t).Kvs; len(old) > 0 {
			t.Errorf("%d keys have mod revisions that the source may have given", len(old))
		}
		if r := deadline.Receive(t, c.Watch(ctx, "lock/a", clientv3.WithRev(last+1))); r.CompactRevision <= last {
			t.Errorf("a watcher that resumes gets %v", r)
		}
		if l := must(c.Get(ctx, "lock/", clientv3.WithPrefix()))(t).Kvs; l[2].CreateRevision >= l[0].CreateRevision || l[0].CreateRevision >= l[1].CreateRevision {
			t.Errorf("the lock's order is lost: %v", l)
		}

		d := w.add("d")
		w.hawser("root", 0, `"leases": 5`, "tenant", "import", "d", "--snapshot", save(t, c), "-o", "json")
		wantSame(t, "a tenant with that tenant's snapshot", contentsOf(t, d), want)
		wantSame(t, "etcd with it", contentsOf(t, dial(t, restoreEtcd(t, save(t, d)).Endpoint, "")), want)
		w.wantBackup(dir, "")
		h := newHawser(t, 1, 0)
		h.restorePoint(find(t, dir, archive.Selector{}))
		wantSame(t, "a restore of the increment", contentsOf(t, dial(t, address(h.start().Nodes[0]), "c")), want)
	}
}

// importing is a tenant c and a snapshot of three batches for it.
type importing struct {
	*withTenants
	c      *clientv3.Client
	source *online.ImportSource
	want   []string
}

func startImporting(t *testing.T) importing {
	w := startWithTenants(t)
	for range 3 {
		must(w.b.Put(t.Context(), "key", "v", clientv3.WithIgnoreLease()))(t)
	}
	putWithID(t, w.b, "second", -2)
	must(w.b.Put(t.Context(), "second", strings.Repeat("v", 256<<10), clientv3.WithIgnoreLease()))(t)
	putWithID(t, w.b, "third", 3)
	file := must(os.ReadFile(save(t, w.b)))(t)
	reader := must(etcdfile.ReadOptions{}.NewReader(bytes.NewReader(file), int64(len(file))))(t)
	source := must(online.ReadImport(t.Context(), reader, scratch.Temporary(t.TempDir()), backup.RestoreOptions{}))(t)
	t.Cleanup(func() { check(t, source.Close()) })
	return importing{w, w.add("c"), source, contentsOf(t, w.b)}
}

// run imports, and calls midway after the first batch.
func (i importing) run(ctx context.Context, midway func()) error {
	_, err := online.ImportTarget{Tenant: "c", Conn: repeating{i.root.ActiveConnection()}, Timeout: hangLimit}.Import(ctx, i.source, func(keys int64) {
		if keys == 1 {
			midway()
		}
	})
	return err
}

// repeating sends each request of an import twice, as after a lost answer.
type repeating struct{ *grpc.ClientConn }

func (r repeating) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	_ = r.ClientConn.Invoke(ctx, method, req, resp, opts...) // the answer is lost
	return r.ClientConn.Invoke(ctx, method, req, resp, opts...)
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want %q", err, text)
	}
}

func TestTenantImportIsWholeOrNothing(t *testing.T) {
	t.Parallel()
	ctx, dir, i := t.Context(), t.TempDir(), startImporting(t)
	watch := i.c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	deadline.Receive(t, watch)
	wantError(t, i.run(ctx, func() { must(i.root.Delete(ctx, "/c/key"))(t) }), "somebody else has changed")
	wantSame(t, "after a failure", contentsOf(t, i.c), nil)
	if r := deadline.Receive(t, watch); len(r.Events) > 0 || r.Err() == nil {
		t.Errorf("an earlier watcher got %v", r)
	}
	wantError(t, i.run(ctx, func() { i.hawser("root", 0, `"c"`, "tenant", "import", "c", "--abandon") }), "the import has ended")
	wantSame(t, "after it was abandoned", contentsOf(t, i.c), nil)

	wantError(t, i.run(context.WithCancel(ctx)), "canceled")
	i.hawser("root", 0, "(being imported)", "tenant", "list")
	i.backUp(dir)
	h := newHawser(t, 1, 0)
	h.restorePoint(find(t, dir, archive.Selector{}))
	for _, c := range []*clientv3.Client{i.c, dial(t, address(h.start().Nodes[0]), "c")} {
		_, err := c.Get(ctx, "key", clientv3.WithSerializable())
		wantError(t, err, "closed until")
		_, err = c.Grant(ctx, leaseTTL)
		wantError(t, err, "closed until")
	}
	// The attempt that is taken over neither writes nor clears.
	wantError(t, i.run(ctx, func() { check(t, i.run(ctx, func() {})) }), "taken it over")
	wantSame(t, "after a repeat", contentsOf(t, i.c), i.want)
}

// A write that arrives while the tenant is being closed is not the import's to clear.
func TestTenantImportKeepsWhatItHasNotWritten(t *testing.T) {
	t.Parallel()
	ctx, i := t.Context(), startImporting(t)
	must(adminpb.NewTenantImportsClient(i.root.ActiveConnection()).StepImport(ctx, &adminpb.StepImportRequest{Name: "c", Step: adminpb.StepImportRequest_STEP_BEGIN, NextAttempt: 1}))(t)
	must(i.root.Put(ctx, "/c/late", "v"))(t)
	wantError(t, i.run(ctx, func() {}), "is not empty")
	wantSame(t, "the tenant", tenantView(t, i.c), []string{"late = v with lease 0"})
}

func TestTenantImportOutlastsItsLeases(t *testing.T) {
	t.Parallel()
	ctx, i := t.Context(), startImporting(t)
	for n := range i.source.Leases {
		i.source.Leases[n].TTL = 1
	}
	awaitEnd := func(key string) {
		testcluster.Wait(t, func() string { return "the expiry of " + key }, func() bool { return must(i.root.Get(ctx, key))(t).Count == 0 })
	}
	check(t, i.run(ctx, func() {
		must(i.root.Put(ctx, "clock", "", clientv3.WithLease(must(i.root.Grant(ctx, 3))(t).ID)))(t)
		awaitEnd("clock")
	}))
	awaitEnd("/c/key")
}

func TestMirrorCopiesATenantImport(t *testing.T) {
	t.Parallel()
	ctx, i, etcd := t.Context(), startImporting(t), startEtcd(t, etcdBinaries(t)[0], t.TempDir())
	var out bytes.Buffer
	mirror := exec.CommandContext(ctx, etcdtools.Etcdctl.Path(t), "make-mirror", "--endpoints", address(i.Node), "--user=root:root", "--dial-timeout=1m", "--prefix=/c", etcd.Endpoint)
	mirror.Stderr = &out
	check(t, child.Start(mirror))
	copied, ended := dial(t, etcd.Endpoint, ""), make(chan error, 1)
	go func() { ended <- mirror.Wait() }()
	catchUp := func(key string) {
		must(i.root.Put(ctx, key, ""))(t)
		testcluster.Wait(t, func() string { return "the copy of " + key }, func() bool {
			if len(ended) > 0 {
				t.Fatalf("make-mirror has ended with %v: %s", <-ended, &out)
			}
			return must(copied.Get(ctx, key))(t).Count == 1
		})
	}
	catchUp("/c-before")
	i.hawser("root", 0, "Imported", "tenant", "import", "c", "--snapshot", save(t, i.b))
	catchUp("/c-after")
	if got := must(copied.Get(ctx, "/c/", clientv3.WithPrefix()))(t).Kvs; len(got) != 3 || string(got[0].Value) != "v" {
		t.Errorf("the mirror has %v", got)
	}
}

// An attempt that finds its import ended has succeeded only if it has ended it itself.
func TestTenantImportKnowsWhoEndedIt(t *testing.T) {
	t.Parallel()
	ctx, i := t.Context(), startImporting(t)
	other := online.ImportTarget{Tenant: "c", Conn: repeating{i.root.ActiveConnection()}, Timeout: hangLimit}
	for _, takeOver := range []func(){
		func() { check(t, other.Abandon(ctx)) },
		func() {
			first := must(other.Import(ctx, i.source, func(int64) {}))(t).Revision
			if now := must(i.c.Get(ctx, "key"))(t).Header.Revision; first != now {
				t.Errorf("the first revision is %d, want %d", first, now)
			}
		},
	} {
		_, err := other.Import(ctx, i.source, func(keys int64) {
			if keys == i.source.Keys {
				takeOver()
			}
		})
		wantError(t, err, "no open import")
	}
	wantSame(t, "the tenant", contentsOf(t, i.c), i.want)
}

func TestImportGivesNoUserMoreKeysUnasked(t *testing.T) {
	t.Parallel()
	ctx, w, source := t.Context(), startWithTenants(t), newHawser(t, 1, 0).start().Nodes[0]
	c := source.Client()
	for _, user := range []string{"root", "c"} {
		must(c.UserAdd(ctx, user, user))(t)
		must(c.RoleAdd(ctx, user))(t)
		must(c.UserGrantRole(ctx, user, user))(t)
	}
	must(c.RoleGrantPermission(ctx, "c", "own/", "own0", clientv3.PermissionType(clientv3.PermReadWrite)))(t)
	must(c.Put(ctx, "own/key", "v"))(t)
	must(c.AuthEnable(ctx))(t)
	root := dial(t, address(source), "root")
	own := save(t, root)
	must(root.Put(ctx, "secret", "v"))(t)
	must(w.root.UserAdd(ctx, "c", "c"))(t)
	w.create("c")
	w.hawser("root", 11, "--allow-exposed-keys", "tenant", "import", "c", "--snapshot", save(t, root))
	w.hawser("root", 0, "Imported", "tenant", "import", "c", "--snapshot", own)
}
