package backup

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// restoreEtcd starts an etcd from a snapshot.
func restoreEtcd(t *testing.T, path string, flags ...string) *etcdtools.Running {
	t.Helper()
	dir := filepath.Join(testcluster.Dir(t), "etcd")
	run(t, etcdtools.Etcdutl.Path(t), append([]string{"snapshot", "restore", path, "--data-dir", dir}, flags...)...)
	return startEtcd(t, etcdtools.Server.Path(t), dir)
}

// wantEtcdutlStatus compares our status of a snapshot with etcdutl's.
func wantEtcdutlStatus(t *testing.T, path string) {
	t.Helper()
	var want etcdfile.Status
	check(t, json.Unmarshal([]byte(run(t, etcdtools.Etcdutl.Path(t), "snapshot", "status", "-w", "json", path)), &want))
	file := must(os.Open(path))(t)
	defer file.Close()
	got := must(must(etcdfile.ReadOptions{}.ReadFile(file))(t).Status(scratch.Space{Dir: t.TempDir()}, func(int) error { return nil }))(t)
	if got != want {
		t.Errorf("status %+v, etcdutl says %+v", got, want)
	}
}

func TestEtcdToHawserToEtcd(t *testing.T) {
	etcd := startEtcd(t, etcdtools.Server.Path(t), testcluster.Dir(t))
	populate(t, etcd.Endpoint)
	want := observe(t, etcd.Endpoint)
	fromEtcd := save(t, dial(t, etcd.Endpoint, "root"))
	wantEtcdutlStatus(t, fromEtcd)

	h := newHawser(t, 3, 0)
	if r := h.restore(fromEtcd, 0); r.Ranges < 5 {
		t.Fatalf("only %d ranges", r.Ranges)
	}
	h.start()
	for _, n := range h.Nodes {
		wantSame(t, "restored from etcd", observe(t, address(n)), want)
	}

	// Both stores go on identically, through a compaction of restored history and a revoke.
	for _, endpoint := range []string{etcd.Endpoint, address(h.Nodes[0])} {
		c := dial(t, endpoint, "root")
		before := must(c.Get(t.Context(), "/"))(t).Header.Revision
		must(c.Revoke(t.Context(), usedLease))(t)
		must(clientv3.RetryLeaseClient(c).LeaseGrant(t.Context(), leaseGrant(usedLease)))(t)
		must(c.UserAdd(t.Context(), "bob", "bob"))(t)
		writeHistory(t, c, 3, 40)
		must(c.Compact(t.Context(), before-20, clientv3.WithCompactPhysical()))(t)
	}
	want = observe(t, etcd.Endpoint)
	wantSame(t, "after more writes", observe(t, address(h.Nodes[1])), want)

	fromHawser := save(t, dial(t, address(h.Nodes[2]), "root"))
	wantEtcdutlStatus(t, fromHawser)
	wantSame(t, "back in etcd", observe(t, restoreEtcd(t, fromHawser).Endpoint), want)

	h.Nodes[2].Close()
	h.Nodes[2].Restart()
	wantSame(t, "after a restart", observe(t, address(h.Nodes[2]))[1:], want[1:])
}

func TestSnapshotOfAnEmptyStore(t *testing.T) {
	path := save(t, testcluster.Start(t, testcluster.Options{}).Client())
	wantEtcdutlStatus(t, path)
	h := newHawser(t, 1, 0)
	h.restore(path, 0)
	for _, endpoint := range []string{address(h.start().Nodes[0]), restoreEtcd(t, path).Endpoint} {
		if got := must(dial(t, endpoint, "").Put(t.Context(), "k", "v"))(t).Header.Revision; got != 2 {
			t.Errorf("the first write has revision %d", got)
		}
	}
}

// After a crash the revision is above that of the last write, and clients have seen it.
func TestSnapshotKeepsARevisionWithoutAWrite(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{})
	c := n.Client()
	written := must(c.Put(t.Context(), "k", "v"))(t).Header.Revision
	n.Kill()
	n.Restart()
	current := must(c.Get(t.Context(), "k"))(t).Header.Revision
	if current == written {
		t.Fatal("the crash left no gap")
	}
	path := save(t, c)
	wantEtcdutlStatus(t, path)
	h := newHawser(t, 1, 0)
	h.restore(path, 0)
	for _, endpoint := range []string{address(h.start().Nodes[0]), restoreEtcd(t, path).Endpoint} {
		c := dial(t, endpoint, "")
		if got := must(c.Get(t.Context(), "", clientv3.WithFromKey()))(t); got.Header.Revision != current || got.Count != 1 {
			t.Errorf("revision %d with %d keys, want %d with 1", got.Header.Revision, got.Count, current)
		}
		watch := c.Watch(t.Context(), "", clientv3.WithFromKey(), clientv3.WithRev(written+1))
		must(c.Put(t.Context(), "next", "v"))(t)
		if e := deadline.Receive(t, watch).Events[0]; string(e.Kv.Key) != "next" || e.Kv.ModRevision != current+1 {
			t.Errorf("the first event is %s", describe(e.Kv))
		}
		must(c.Compact(t.Context(), current+1, clientv3.WithCompactPhysical()))(t)
	}
}

func TestBumpRevisionMakesWatchersListAgain(t *testing.T) {
	const bump = 1_000_000_000
	c := testcluster.Start(t, testcluster.Options{}).Client()
	must(clientv3.RetryLeaseClient(c).LeaseGrant(t.Context(), leaseGrant(usedLease)))(t)
	last := writeHistory(t, c, 4, 40)
	want := must(c.Get(t.Context(), "/", clientv3.WithPrefix()))(t)
	path := save(t, c)

	bumped := newHawser(t, 1, 0)
	bumped.restore(path, bump)
	etcd := restoreEtcd(t, path, "--bump-revision", "1000000000", "--mark-compacted")
	fromBumpedEtcd := newHawser(t, 1, 0)
	fromBumpedEtcd.restore(save(t, dial(t, etcd.Endpoint, "")), 0)
	for _, endpoint := range []string{etcd.Endpoint, address(bumped.start().Nodes[0]), address(fromBumpedEtcd.start().Nodes[0])} {
		c := dial(t, endpoint, "")
		got := must(c.Get(t.Context(), "/", clientv3.WithPrefix()))(t)
		if got.Header.Revision != last+bump || got.Count != want.Count || describe(got.Kvs[0]) != describe(want.Kvs[0]) {
			t.Errorf("revision %d with %d keys, want %d with %d", got.Header.Revision, got.Count, last+bump, want.Count)
		}
		if r := deadline.Receive(t, c.Watch(t.Context(), "/", clientv3.WithPrefix(), clientv3.WithRev(last+1))); !errors.Is(r.Err(), rpctypes.ErrCompacted) {
			t.Errorf("a resumed watch got %v", r.Err())
		}
		deleted := must(c.Delete(t.Context(), "/", clientv3.WithPrefix()))(t)
		left := must(c.Get(t.Context(), "/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
		if deleted.Header.Revision != last+bump+1 || deleted.Deleted != want.Count || left != 0 {
			t.Errorf("deleted %d keys at %d and left %d", deleted.Deleted, deleted.Header.Revision, left)
		}
	}
}
