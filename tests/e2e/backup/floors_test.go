package backup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// overwrite puts a key twice, and returns the first revision.
func overwrite(t *testing.T, c *clientv3.Client) int64 {
	first := must(c.Put(t.Context(), "history", "old"))(t).Header.Revision
	must(c.Put(t.Context(), "history", "new"))(t)
	return first
}

// compactA has tenant a write and compact physically, and returns its floor.
func (w *withTenants) compactA() int64 {
	floor := overwrite(w.t, w.a) + 1
	must(w.a.Compact(w.t.Context(), floor, clientv3.WithCompactPhysical()))(w.t)
	return floor
}

func (w *withTenants) thresholdOfA() int64 {
	return w.Inside().Core().MVCC.Floor([]byte("/a/"), []byte("/a0"))
}

func (w *withTenants) awaitRemoval(floor int64) {
	w.t.Helper()
	testcluster.Wait(w.t, func() string {
		return fmt.Sprintf("the removal up to %d, with the holds %v", floor, w.Inside().Core().Holds.List())
	}, func() bool { return w.thresholdOfA() >= floor })
}

func (w *withTenants) wantBackup(dir string, want ...online.Reason) {
	w.t.Helper()
	var r recorder
	check(w.t, online.Create(w.t.Context(), dir, online.Options{Open: archive.OpenDirectory, Dial: inTurn(w.cluster()), Interval: hangLimit, Observer: &r}))
	if !slices.Equal(r.reasons, want) {
		w.t.Fatalf("wrote files for the reasons %q, want %q", r.reasons, want)
	}
}

// wantHistory checks that a client reads and watches "history" from a revision on, and not before.
func wantHistory(t *testing.T, c *clientv3.Client, from int64, value string, compactedBefore bool) {
	t.Helper()
	if got, err := c.Get(t.Context(), "history", clientv3.WithRev(from)); err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
		t.Errorf("%s reads %v, %v at revision %d, want %q", c.Username, got, err, from, value)
	}
	if got := <-c.Watch(t.Context(), "history", clientv3.WithRev(from)); got.Err() != nil || got.Events[0].Kv.ModRevision != from {
		t.Errorf("%s watches %v, %v from revision %d", c.Username, got.Events, got.Err(), from)
	}
	if _, err := c.Get(t.Context(), "history", clientv3.WithRev(from-1)); errors.Is(err, rpctypes.ErrCompacted) != compactedBefore {
		t.Errorf("%s reads at revision %d: %v", c.Username, from-1, err)
	}
}

func TestBackupsKeepEachTenantsFloor(t *testing.T) {
	if testing.Short() {
		t.Skip("the removal of held history follows a request timeout later")
	}
	t.Parallel()
	dir, w := t.TempDir(), startWithTenants(t)
	ofB := overwrite(t, w.b)
	first := w.compactA()
	w.awaitRemoval(first)
	snapshot := save(t, w.root)
	w.wantBackup(dir, online.First)
	second := w.compactA()
	if got := w.thresholdOfA(); got > first {
		t.Fatalf("history is removed up to %d, and the backup ends at %d", got, first)
	}
	w.wantBackup(dir, "")
	w.awaitRemoval(second)

	restored := func(s archive.Selector) (n *testcluster.Node, a, b *clientv3.Client) {
		h := newHawser(t, 1, 0)
		h.restorePoint(find(t, dir, s))
		n = h.start().Nodes[0]
		return n, dial(t, address(n), "a"), dial(t, address(n), "b")
	}
	_, a, b := restored(archive.Selector{Revision: second - 1})
	wantHistory(t, a, first, "new", true)
	wantHistory(t, b, ofB, "old", false)
	n, a, b := restored(archive.Selector{})
	wantHistory(t, a, second, "new", true)
	wantHistory(t, b, ofB, "old", false)

	// Floors do not bind a copier, so the restored engine must know what it lacks.
	again := &withTenants{Node: n, t: t, root: dial(t, address(n), "root")}
	if got := again.thresholdOfA(); got != second {
		t.Errorf("the restored node has the GC threshold %d, want %d", got, second)
	}
	again.wantBackup(t.TempDir(), online.First)

	fromSnapshot := newHawser(t, 1, 0)
	fromSnapshot.restore(snapshot, 0)
	wantHistory(t, dial(t, address(fromSnapshot.start().Nodes[0]), "a"), first, "new", true)
}

// A proxy has no replicas, so the floors of its pins travel to a member.
func TestBackupThroughAProxyKeepsEachTenantsFloor(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 1, testcluster.Options{Splits: []string{"/a/i"}, Configure: func(c *config.Config) { c.BcryptCost, c.AcceptProxies = 4, true }})
	dir, w := t.TempDir(), addTenants(t, cluster.Nodes[0])
	ofB := overwrite(t, w.b)
	floor := w.compactA()
	w.awaitRemoval(floor)
	proxy := testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0))
	through := &withTenants{Node: w.Node, t: t, root: dial(t, proxy.ClientAddr(), "root")}
	through.wantBackup(dir, online.First)

	h := newHawser(t, 1, 0)
	h.restorePoint(find(t, dir, archive.Selector{}))
	endpoint := address(h.start().Nodes[0])
	wantHistory(t, dial(t, endpoint, "a"), floor, "new", true)
	wantHistory(t, dial(t, endpoint, "b"), ofB, "old", false)
}

func TestBackupThatHasLostItsHoldStartsAgain(t *testing.T) {
	if testing.Short() {
		t.Skip("the removal of held history follows a request timeout later")
	}
	t.Parallel()
	dir, w := t.TempDir(), startWithTenants(t)
	w.wantBackup(dir, online.First)
	floor := w.compactA()
	setSchedule(t, w.root, &adminpb.ClusterSettings{BackupHoldMs: new(uint64(200))})
	w.awaitRemoval(floor)
	w.wantBackup(dir, online.Compacted)
}

func TestCopiesAfterTheRemovalOfATenant(t *testing.T) {
	t.Parallel()
	ctx, dir, w := t.Context(), t.TempDir(), startWithTenants(t)
	ofB := overwrite(t, w.b)
	floor := w.compactA()
	w.awaitRemoval(floor)
	w.wantBackup(dir, online.First)
	must(adminpb.NewTenantsClient(w.root.ActiveConnection()).RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: "a", AllowLostLeases: true}))(t)
	w.wantBackup(dir, "")
	w.wantBackup(t.TempDir(), online.First)
	save(t, w.root)
	h := newHawser(t, 1, 0)
	h.restorePoint(find(t, dir, archive.Selector{}))
	endpoint := address(h.start().Nodes[0])
	wantHistory(t, dial(t, endpoint, "b"), ofB, "old", false)
	if _, err := dial(t, endpoint, "root").Get(ctx, "/a/history", clientv3.WithRev(floor-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a read of the removed tenant's removed history: %v", err)
	}
}

func TestScheduledBackupsHoldTenantsHistory(t *testing.T) {
	if testing.Short() {
		t.Skip("the removal of held history follows a request timeout later")
	}
	t.Parallel()
	dir := t.TempDir()
	w := addTenants(t, startCluster(t, 1, scheduledIn(dir, nil)).Nodes[0])
	setSchedule(t, w.root, often(dir))
	first := awaitCovered(t, w.Node, overwrite(t, w.a))
	unblock := blockLocation(t, w.Node, dir)
	floor := w.compactA()
	w.Close() // The hold outlasts a restart.
	w.Restart()
	w.root, w.a = dial(t, address(w.Node), "root"), dial(t, address(w.Node), "a")
	floor = max(floor, w.compactA())
	unblock()
	if next := awaitCovered(t, w.Node, floor); backupID(next) != backupID(first) {
		t.Errorf("%s follows %s", next.File, first.File)
	}
	w.awaitRemoval(floor)

	// A floor brings a backup forward, so that the hold does not end before it.
	setSchedule(t, w.root, &adminpb.ClusterSettings{BackupIntervalMs: new(uint64(time.Hour.Milliseconds())), BackupHoldMs: new(uint64(8000))})
	if next := awaitCovered(t, w.Node, w.compactA()); backupID(next) != backupID(first) {
		t.Errorf("%s follows %s", next.File, first.File)
	}
	setSchedule(t, w.root, &adminpb.ClusterSettings{BackupUrl: new(""), BackupHoldMs: new(uint64(time.Hour.Milliseconds()))})
	w.awaitRemoval(w.compactA())
}

func TestHoldGivesWayToALackOfSpace(t *testing.T) {
	t.Parallel()
	dir, w := t.TempDir(), startWithTenants(t)
	w.wantBackup(dir, online.First)
	floor := w.compactA()
	must(pb.NewMaintenanceClient(w.root.ActiveConnection()).Alarm(t.Context(), &pb.AlarmRequest{
		Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: w.Inside().Core().NodeID,
	}))(t)
	w.awaitRemoval(floor)
	w.wantBackup(dir, online.Compacted)
}

func TestOnlyRootOfAClusterWithTenantsTakesHolds(t *testing.T) {
	t.Parallel()
	ctx, w := t.Context(), startWithTenants(t)
	take := func(c *clientv3.Client, r *adminpb.HoldRequest) (*adminpb.HoldResponse, error) {
		return adminpb.NewHoldsClient(c.ActiveConnection()).Hold(ctx, r)
	}
	if _, err := take(w.a, &adminpb.HoldRequest{Owner: "tenant"}); !errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) {
		t.Errorf("a tenant's hold: %v", err)
	}
	if _, err := take(w.root, &adminpb.HoldRequest{}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a hold without an owner: %v", err)
	}
	if holds := w.Inside().Core().Holds.List(); len(holds) > 0 {
		t.Errorf("the cluster has the holds %v", holds)
	}
	plain := newHawser(t, 1, 0).start().Nodes[0]
	if got := must(take(plain.Client(), &adminpb.HoldRequest{Owner: "root"}))(t); got.Held != 0 || len(got.Floors) > 0 {
		t.Errorf("a cluster without tenants answers %v", got)
	}
}

func TestCopiesKeepTheHistoryThatNobodyCompacted(t *testing.T) {
	t.Parallel()
	ctx, dir, w := t.Context(), t.TempDir(), startWithTenants(t)
	outside, ofB := overwrite(t, w.root), overwrite(t, w.b)
	floor := w.compactA()
	w.awaitRemoval(floor)
	inEachCopy := func(check func(endpoint string)) {
		fromSnapshot, fromBackup := newHawser(t, 1, 0), newHawser(t, 1, 0)
		fromSnapshot.restore(save(t, w.root), 0)
		w.backUp(dir)
		fromBackup.restorePoint(find(t, dir, archive.Selector{}))
		for _, h := range []*hawser{fromSnapshot, fromBackup} {
			endpoint := address(h.start().Nodes[0])
			root := dial(t, endpoint, "root")
			wantHistory(t, root, outside, "old", false)
			wantHistory(t, dial(t, endpoint, "b"), ofB, "old", false)
			if _, err := root.Get(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(floor-1)); !errors.Is(err, rpctypes.ErrCompacted) {
				t.Errorf("a read that includes compacted keys: %v", err)
			}
			save(t, root) // The copy knows what it lacks.
			check(endpoint)
		}
	}
	inEachCopy(func(endpoint string) { wantHistory(t, dial(t, endpoint, "a"), floor, "new", true) })
	must(adminpb.NewTenantsClient(w.root.ActiveConnection()).RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: "a", DeleteKeys: true}))(t)
	inEachCopy(func(string) {})
	dir = t.TempDir() // A full backup after the removal.
	inEachCopy(func(string) {})
}

// etcd's format has one compacted revision.
func TestEtcdKeepsAsMuchHistoryAsAllKeysHave(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts etcd")
	}
	t.Parallel()
	n := newHawser(t, 1, 0).start().Nodes[0]
	first := overwrite(t, n.Client())
	for _, user := range []string{"root", "a"} {
		must(n.Client().UserAdd(t.Context(), user, user))(t)
	}
	must(n.Client().UserGrantRole(t.Context(), "root", "root"))(t)
	must(n.Client().AuthEnable(t.Context()))(t)
	testcluster.Wait(t, func() string { return "the first cut" }, func() bool { return n.Inside().Core().Version.Known() })
	w := &withTenants{Node: n, t: t, root: dial(t, address(n), "root")}
	w.create("a")
	inEtcd := func() *clientv3.Client {
		return dial(t, restoreEtcd(t, save(t, w.root)).Endpoint, "root")
	}
	wantHistory(t, inEtcd(), first, "old", false)

	w.a = dial(t, address(n), "a")
	floor := w.compactA()
	last := overwrite(t, w.root)
	etcd := inEtcd()
	wantHistory(t, etcd, last, "old", false)
	if _, err := etcd.Get(t.Context(), "/a/history", clientv3.WithRev(floor-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("etcd reads the tenant's compacted history: %v", err)
	}
	must(etcd.Compact(t.Context(), last, clientv3.WithCompactPhysical()))(t)
	again := newHawser(t, 1, 0)
	again.restore(save(t, etcd), 0)
	wantHistory(t, dial(t, address(again.start().Nodes[0]), "root"), last, "old", true)
}

func TestOneTenantsCompactionHidesNoOtherHistoryInABackup(t *testing.T) {
	t.Parallel()
	ctx, dir, w := t.Context(), t.TempDir(), startWithTenants(t)
	outside, ofB := overwrite(t, w.root), overwrite(t, w.b)
	floor := w.compactA()
	w.backUp(dir)
	last := must(w.root.Put(ctx, "later", "v"))(t).Header.Revision
	w.backUp(dir)
	connection := []string{"--endpoints", address(w.Node), "--user", "root:root", "--dial-timeout", "1m", "--command-timeout", "1m"}
	restore := func(prefix string, revision int64, to string) []string {
		return append([]string{"restore", dir, "--prefix", prefix, "--revision", fmt.Sprint(revision), "--to-prefix", to}, connection...)
	}
	wantValue := func(key, value string) {
		t.Helper()
		if got := must(w.root.Get(ctx, key))(t).Kvs; len(got) != 1 || string(got[0].Value) != value {
			t.Errorf("%s is %v, want %q", key, got, value)
		}
	}
	wantExit(t, 0, "", "", restore("history", outside, "/old")...)
	wantValue("/old", "old")
	wantExit(t, 0, "", "", restore("/b/history", ofB, "/old-b")...)
	wantValue("/old-b", "old")
	for _, prefix := range []string{"/a/", "/a/history", "/", ""} {
		wantExit(t, 5, fmt.Sprintf("compacted at revision %d", floor), "", restore(prefix, floor-1, "/refused")...)
	}

	// Only the backup has the history now.
	must(w.root.Compact(ctx, last))(t)
	past := func(args ...string) string {
		return run(t, compat.HawserBinary(t), slices.Concat(args, []string{"--backups", dir}, connection)...)
	}
	for _, command := range []string{"history", "changes"} {
		if out := past(command, "history", "--since", fmt.Sprint(outside-1), "-o", "json"); !strings.Contains(out, fmt.Sprintf(`"revision": %d,`, outside)) {
			t.Errorf("%s lacks revision %d:\n%s", command, outside, out)
		}
	}
	past("undo", "history", "--to", fmt.Sprint(outside), "--yes")
	wantValue("history", "old")
}
