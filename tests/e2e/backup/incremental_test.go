package backup

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// recorder is an online.Observer.
type recorder struct {
	progress func()
	revision atomic.Int64
	// reasons has one entry per file. Read it after Create has returned.
	reasons []online.Reason
}

func (r *recorder) StartingFull(string)     {}
func (r *recorder) Unchanged(*archive.File) {}
func (r *recorder) Pruned([]string, error)  {}
func (r *recorder) Retrying(error)          {}

func (r *recorder) Progress(_, _ int64) {
	if r.progress != nil {
		r.progress()
	}
}

func (r *recorder) Wrote(f *archive.File, reason online.Reason) {
	r.reasons = append(r.reasons, reason)
	r.revision.Store(f.Revision)
}

func connect(t testing.TB, n *testcluster.Node) online.Cluster { return connectTo(t, address(n)) }

func connectTo(t testing.TB, address string) online.Cluster {
	conn := must(grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	t.Cleanup(func() { _ = conn.Close() })
	return online.Cluster{Conn: conn, Timeout: hangLimit}
}

// inTurn dials the clusters one after another.
func inTurn(clusters ...online.Cluster) func(context.Context) (online.Cluster, error) {
	next := -1
	return func(context.Context) (online.Cluster, error) {
		next++
		return clusters[next%len(clusters)], nil
	}
}

// create runs one backup, which must write files for the given reasons. That of an increment is "".
func create(t *testing.T, dir string, n *testcluster.Node, want ...online.Reason) {
	t.Helper()
	var r recorder
	check(t, online.Create(t.Context(), dir, online.Options{Open: archive.OpenDirectory, Dial: inTurn(connect(t, n)), Interval: hangLimit, Observer: &r}))
	if !slices.Equal(r.reasons, want) {
		t.Fatalf("wrote files for the reasons %q, want %q", r.reasons, want)
	}
}

func find(t testing.TB, dir string, s archive.Selector) *archive.Point {
	t.Helper()
	return must(must(testcluster.ListBackups(dir))(t).Find(s))(t)
}

func (h *hawser) restorePoint(p *archive.Point) (r datadir.Restored) {
	h.t.Helper()
	for i := range h.Nodes {
		before, cfg := r.ClusterID, h.restoreConfig(i)
		if r = must(datadir.RestoreBackup(h.t.Context(), p, must(cfg.Target())(h.t)))(h.t); i > 0 && r.ClusterID != before {
			h.t.Fatalf("members have the cluster IDs %x and %x", before, r.ClusterID)
		}
	}
	return r
}

// transferLoad runs transfers between ranges, and disturb in a loop, until stop is called. Their
// requests may fail.
func transferLoad(t *testing.T, c *clientv3.Client, disturb func(ctx context.Context, round int)) (transfers *atomic.Int64, stop func()) {
	for i := range accounts {
		must(c.Put(t.Context(), account(i), strconv.Itoa(openingBalance)))(t)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	transfers, stop = new(atomic.Int64), func() { cancel(); load.Wait() }
	t.Cleanup(stop)
	for seed := range uint64(2) {
		load.Go(func() {
			for random := rand.New(rand.NewPCG(seed, 0)); ctx.Err() == nil; {
				from := random.IntN(accounts)
				if transfer(ctx, c, from, (from+10+random.IntN(20))%accounts) == nil {
					transfers.Add(1)
				}
			}
		})
	}
	load.Go(func() {
		for round := 0; ctx.Err() == nil; round++ {
			disturb(ctx, round)
		}
	})
	return transfers, stop
}

// wantTotals starts a restored cluster and checks the sum of the accounts at all its revisions.
func wantTotals(t *testing.T, h *hawser) {
	t.Helper()
	c := h.start().Nodes[0].Client()
	defer h.Nodes[0].Close()
	hash := must(c.HashKV(t.Context(), address(h.Nodes[0]), 0))(t)
	for revision := hash.Header.Revision; revision >= max(hash.CompactRevision, 1); revision-- {
		total, kvs := 0, must(c.Get(t.Context(), "/account/", clientv3.WithPrefix(), clientv3.WithRev(revision)))(t).Kvs
		for _, kv := range kvs {
			total += must(strconv.Atoi(string(kv.Value)))(t)
		}
		if total != len(kvs)*openingBalance || len(kvs) != accounts && revision == hash.Header.Revision {
			t.Fatalf("%d accounts have a total of %d at revision %d", len(kvs), total, revision)
		}
	}
}

// testFollow runs a backup until stop is called. wait returns once it has reached a revision.
func testFollow(t *testing.T, dir string, via ...online.Cluster) (wait func(int64), stop func() []online.Reason) {
	ctx, cancel := context.WithCancel(t.Context())
	var r recorder
	var running sync.WaitGroup
	running.Go(func() {
		if err := online.Create(ctx, dir, online.Options{Open: archive.OpenDirectory, Dial: inTurn(via...), Follow: true, Interval: 20 * time.Millisecond, Observer: &r}); err != nil {
			t.Error(err)
		}
	})
	stop = func() []online.Reason { cancel(); running.Wait(); return r.reasons }
	t.Cleanup(func() { stop() })
	return func(revision int64) {
		t.Helper()
		testcluster.Wait(t, func() string { return fmt.Sprint("a backup of revision ", revision) }, func() bool { return r.revision.Load() >= revision })
	}, stop
}

// No node has to have all ranges, and the one that serves the backup is killed.
func TestFollowDuringTransfersSplitsCompactionsAndAFailover(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 5, testcluster.Options{
		Splits: []string{account(10), account(20), account(30)}, Configure: func(c *config.Config) { c.Replicas = 3 },
	})
	victim := cluster.Leader()
	others := slices.DeleteFunc(slices.Clone(cluster.Nodes), func(n *testcluster.Node) bool { return n == victim })
	c := others[0].Client()
	transfers, stopLoad := transferLoad(t, c, func(ctx context.Context, round int) {
		at := &adminpb.SplitRangeRequest_Key{Key: []byte(account(round * 7 % accounts))}
		if _, _ = adminpb.NewAdminClient(c.ActiveConnection()).SplitRange(ctx, &adminpb.SplitRangeRequest{At: at}); round == accounts/2 {
			<-ctx.Done()
		}
	})
	dir := t.TempDir()
	wait, stop := testFollow(t, dir, connect(t, victim), connect(t, others[3]), connect(t, others[2]))
	advance := func() int64 {
		want := transfers.Load() + 5
		testcluster.Wait(t, func() string { return "transfers" }, func() bool { return transfers.Load() >= want })
		revision := must(c.Get(t.Context(), "/"))(t).Header.Revision
		wait(revision)
		return revision
	}
	first, second := advance(), advance()
	must(c.Compact(t.Context(), second, clientv3.WithCompactPhysical()))(t)
	advance()
	victim.Kill()
	last := advance()
	stopLoad()
	if reasons := stop(); slices.ContainsFunc(reasons[1:], func(r online.Reason) bool { return r != "" }) {
		t.Errorf("more than one full backup: %q", reasons)
	}
	hash := must(c.HashKV(t.Context(), address(others[0]), last))(t).Hash
	for _, revision := range []int64{first + 1, second, last} {
		h := newHawser(t, 1, 0)
		if r := h.restorePoint(find(t, dir, archive.Selector{Revision: revision})); r.Revision != revision {
			t.Errorf("restored revision %d, want %d", r.Revision, revision)
		}
		wantTotals(t, h)
		if n := h.Nodes[0]; revision == last {
			h.start()
			if got := must(n.Client().HashKV(t.Context(), address(n), last))(t).Hash; got != hash {
				t.Errorf("the restored hash is %d, want %d", got, hash)
			}
		}
	}
}

func TestReasonsForAFullBackup(t *testing.T) {
	// A copy of a data directory has the same cluster ID.
	n, other, dir := testcluster.Start(t, testcluster.Options{}), testcluster.Start(t, testcluster.Options{}), t.TempDir()
	create(t, dir, other, online.First)
	n.Close()
	other.Close()
	check(t, os.RemoveAll(other.Dir()))
	check(t, os.CopyFS(other.Dir(), os.DirFS(n.Dir())))
	n.Restart()
	other.Restart()
	put := func(n *testcluster.Node, key, value string) int64 {
		return must(n.Client().Put(t.Context(), key, value))(t).Header.Revision
	}
	wantExit(t, 11, "began empty", "", through(n, "create", dir)...)
	wantExit(t, 0, `"reason":"other-cluster"`, "", through(n, "create", dir, "--take-over", "-o", "json")...)
	create(t, dir, n)
	must(n.Client().Grant(t.Context(), leaseTTL))(t)
	create(t, dir, n, "")
	revision := put(n, "a", "1")
	create(t, dir, n, "")
	must(n.Client().Compact(t.Context(), revision))(t)
	revision = put(n, "b", "1")
	create(t, dir, n, "")
	put(other, "a", "2")
	put(other, "b", "1")
	create(t, dir, other, online.OtherCluster)
	create(t, dir, n, online.OtherCluster)
	put(n, "a", "3")
	must(n.Client().Compact(t.Context(), put(n, "a", "4")))(t)
	create(t, dir, n, online.Compacted)
	create(t, dir, other, online.OtherCluster) // It is behind.
	check(t, os.Truncate(dir+"/"+newestIn(t, dir).Last().Name(), 100))
	create(t, dir, other, online.Damaged)
	if _, err := must(testcluster.ListBackups(dir))(t).Find(archive.Selector{Revision: revision}); err == nil {
		t.Error("a revision of two histories was not ambiguous")
	}
}

// streamCounter counts the streams that were opened.
type streamCounter struct {
	grpc.ClientConnInterface
	opened atomic.Int64
}

func (s *streamCounter) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s.opened.Add(1)
	return s.ClientConnInterface.NewStream(ctx, d, method, opts...)
}

func TestFullBackupThatOutlastsCompactionsAndMovesCanBeContinued(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel() // It mostly waits for moves.
	cluster, dir := startCluster(t, 2, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 1 }}), t.TempDir()
	n := cluster.Nodes[0]
	c := n.Client()
	for i := range accounts {
		must(c.Put(t.Context(), account(i), string(make([]byte, 256<<10))))(t) // More than gRPC buffers.
	}
	streams := &streamCounter{ClientConnInterface: connect(t, n).Conn}
	r := &recorder{progress: sync.OnceFunc(func() {
		for i := range 2 {
			check(t, moveRange(t.Context(), c, 0)) // One of the two moves leaves the node that was asked.
			revision := must(c.Delete(t.Context(), account(accounts-1-i)))(t).Header.Revision
			want := streams.opened.Load() + 2
			testcluster.Wait(t, func() string { return "a read of the changes" }, func() bool { return streams.opened.Load() >= want })
			must(c.Compact(t.Context(), revision, clientv3.WithCompactPhysical()))(t)
		}
	})}
	check(t, online.Create(t.Context(), dir, online.Options{Open: archive.OpenDirectory, Dial: inTurn(online.Cluster{Conn: streams, Timeout: hangLimit}), Interval: 20 * time.Millisecond, Observer: r}))
	must(c.Put(t.Context(), "later", ""))(t)
	create(t, dir, n, "")
	for s, want := range map[archive.Selector]int64{{Revision: accounts + 1}: accounts, {}: accounts - 1} {
		if got := newHawser(t, 1, 0).restorePoint(find(t, dir, s)).Keys; got != want {
			t.Errorf("%+v: %d keys, want %d", s, got, want)
		}
	}
}

// Set HAWSER_BACKUP_DELETES=1000000 for the full size.
func TestOneRevisionWithManyDeletes(t *testing.T) {
	keys := must(strconv.Atoi(cmp.Or(os.Getenv("HAWSER_BACKUP_DELETES"), "3000")))(t)
	key := func(i int) string { return fmt.Sprintf("/many/%07d", i) }
	cluster := startCluster(t, 2, testcluster.Options{
		Splits: []string{key(keys / 2)}, Configure: func(c *config.Config) { c.Replicas, c.MaxTxnOps = 1, 1000 },
		Tune: func(c *node.CoreConfig) { c.Limits.MaxDeletedKeys, c.Router.SpanKeys = 100, 100 },
	})
	c := cluster.Nodes[0].Client()
	for i := 0; i < keys; i += 500 {
		var puts []clientv3.Op
		for j := range 500 {
			puts = append(puts, clientv3.OpPut(key(i+j), "v"))
		}
		must(c.Txn(t.Context()).Then(puts...).Commit())(t)
	}
	dirs := []string{t.TempDir(), t.TempDir()}
	for i, dir := range dirs {
		create(t, dir, cluster.Nodes[i], online.First)
	}
	revision := must(c.Delete(t.Context(), key(1), clientv3.WithFromKey()))(t).Header.Revision
	for i, dir := range dirs {
		create(t, dir, cluster.Nodes[i], "")
		h := newHawser(t, 1, 0)
		cfg := h.restoreConfig(0)
		cfg.RangeBytes = 0
		if got, want := must(testcluster.RestoreBackup(t.Context(), find(t, dir, archive.Selector{Revision: revision - int64(i)}), cfg))(t).Keys, []int{1, keys}[i]; got != int64(want) {
			t.Errorf("%d keys were restored, want %d", got, want)
		}
		if got := find(t, dir, archive.Selector{}).File().Versions; got != int64(keys-1) {
			t.Errorf("node %d sent %d deletes of %d", i+1, got, keys-1)
		}
	}
}

func TestLeasesThatEndedAreRestoredWithTheirKeys(t *testing.T) {
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	c := n.Client()
	known := must(c.Grant(t.Context(), leaseTTL))(t).ID
	create(t, dir, n, online.First)
	unknown := must(c.Grant(t.Context(), leaseTTL))(t).ID
	must(c.Put(t.Context(), "known", "", clientv3.WithLease(known)))(t)
	revision := must(c.Put(t.Context(), "unknown", "", clientv3.WithLease(unknown)))(t).Header.Revision
	must(c.Revoke(t.Context(), known))(t)
	must(c.Revoke(t.Context(), unknown))(t)
	create(t, dir, n, "")
	if r := newHawser(t, 1, 0).restorePoint(find(t, dir, archive.Selector{})); r.Keys != 0 || r.Leases != 0 {
		t.Errorf("after the revokes: %+v", r)
	}
	h := newHawser(t, 1, 0)
	if r := h.restorePoint(find(t, dir, archive.Selector{Revision: revision})); r.Keys != 2 || r.Leases != 2 || r.UnleasedKeys != 0 {
		t.Errorf("before the revokes: %+v", r)
	}
	restored := h.start().Nodes[0].Client()
	if lease := must(restored.TimeToLive(t.Context(), known, clientv3.WithAttachedKeys()))(t); lease.GrantedTTL != leaseTTL || len(lease.Keys) != 1 {
		t.Errorf("the lease that an earlier file has: %+v", lease)
	}
	if lease := must(restored.TimeToLive(t.Context(), unknown))(t); lease.GrantedTTL != backup.DefaultUnknownLeaseTTL {
		t.Errorf("the lease that no file has: %+v", lease)
	}
}
