package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The source that a follower's state names. Nothing connects to it.
const sourceEndpoint, sourceSecret = "http://127.0.0.1:1", "the password for the source"

// follower drives a cluster's follow state by hand, in place of the follower's task.
type follower struct {
	t *testing.T
	*testcluster.Node
	writer *ingest.Writer
}

// withoutTask keeps the nodes from following by themselves.
func withoutTask(opt testcluster.Options) testcluster.Options {
	tune := opt.Tune
	opt.Tune = func(c *node.CoreConfig) {
		if c.Follow.NoTasks = true; tune != nil {
			tune(c)
		}
	}
	return opt
}

func startFollower(t *testing.T, opt testcluster.Options) *follower {
	return &follower{t: t, Node: testcluster.Start(t, withoutTask(opt))}
}

func (f *follower) do(step func(*background.Task, *ingest.Cluster) error) (err error) {
	background.Run(f.t.Context(), func(task *background.Task) { err = step(task, f.Inside().Core().Follow) })
	return err
}

// change calls step with a copy of the current state in another mode.
func (f *follower) change(mode placementpb.FollowMode, step func(*background.Task, *ingest.Cluster, *placementpb.FollowState) error) {
	f.t.Helper()
	check(f.t, f.do(func(task *background.Task, c *ingest.Cluster) error {
		now, err := c.Read(task)
		if err != nil {
			return err
		}
		next := &placementpb.FollowState{}
		proto.Merge(next, now.State)
		source := &adminpb.FollowSource{Endpoints: []string{sourceEndpoint}, Login: "root", Password: sourceSecret, KeyPem: []byte(sourceSecret)}
		next.Mode, next.Detail = mode, must(proto.Marshal(&adminpb.FollowRecord{Source: source}))(f.t)
		return step(task, c, next)
	}))
}

func (f *follower) enter(mode placementpb.FollowMode) {
	f.t.Helper()
	f.change(mode, func(task *background.Task, c *ingest.Cluster, next *placementpb.FollowState) (err error) {
		if next.Ingests() {
			f.writer, _, err = c.TakeOver(task, next)
		} else {
			_, err = c.Change(task, next, 0)
		}
		return err
	})
}

func (f *follower) promote(bump int64) {
	f.t.Helper()
	f.change(placementpb.FollowMode_FOLLOW_MODE_NONE, func(task *background.Task, c *ingest.Cluster, next *placementpb.FollowState) error {
		_, err := c.Change(task, next, bump)
		return err
	})
}

var errInterrupted = errors.New("interrupted")

// interrupting ends a load after its first batch.
type interrupting struct{ *ingest.Writer }

func (w interrupting) ApplyVersions(t *background.Task, versions []mvcc.Version, through int64) error {
	return errors.Join(w.Writer.ApplyVersions(t, versions, through), errInterrupted)
}

// load loads the current snapshot of a source, or only its beginning.
func (f *follower) load(source *clientv3.Client, whole bool) {
	f.t.Helper()
	opts := load.Options{Space: scratch.Space{Dir: f.t.TempDir()}, SortBytes: 2 << 10, BatchBytes: 16 << 10, Progress: func(load.Progress) {}}
	stream := must(pb.NewMaintenanceClient(source.ActiveConnection()).Snapshot(f.t.Context(), &pb.SnapshotRequest{}))(f.t)
	snapshot := must(load.Receive(f.t.Context(), stream.Recv, opts))(f.t)
	defer snapshot.Close()
	f.enter(placementpb.FollowMode_FOLLOW_MODE_LOADING)
	w, want := load.Writer(f.writer), error(nil)
	if !whole {
		w, want, opts.BatchBytes = interrupting{f.writer}, errInterrupted, 2<<10
	}
	if err := f.do(func(task *background.Task, _ *ingest.Cluster) error {
		return load.Load(task, w, snapshot, opts)
	}); !errors.Is(err, want) {
		f.t.Fatalf("the load returned %v, want %v", err, want)
	}
	if whole {
		f.enter(placementpb.FollowMode_FOLLOW_MODE_FOLLOWING)
	}
}

// leasedSource returns a server with the lease that writeHistory needs.
func leasedSource(t *testing.T) *clientv3.Client {
	c := testcluster.Start(t, testcluster.Options{}).Client()
	must(clientv3.RetryLeaseClient(c).LeaseGrant(t.Context(), leaseGrant(usedLease)))(t)
	return c
}

// advance writes history and compacts all of it.
func advance(t *testing.T, c *clientv3.Client, seed uint64) (revision int64) {
	t.Helper()
	revision = writeHistory(t, c, seed, 60)
	must(c.Compact(t.Context(), revision))(t)
	return revision
}

// wantOrdinary starts a restored cluster, which must have the keys of the source and accept writes.
func wantOrdinary(t *testing.T, h *hawser, source *clientv3.Client) {
	t.Helper()
	n := h.start().Nodes[0]
	c := n.Client()
	wantSame(t, "restored keys", describeKeys(t, c), describeKeys(t, source))
	if lease := must(c.TimeToLive(t.Context(), usedLease))(t); lease.GrantedTTL != leaseTTL {
		t.Errorf("lease %v", lease)
	}
	if must(c.Put(t.Context(), "own", ""))(t); n.Inside().Core().Follow.State() != nil {
		t.Error("the restored cluster has a follow state")
	}
}

func TestLoadFromEtcdKeepsWhatClientsSee(t *testing.T) {
	etcd := startEtcd(t, etcdtools.Server.Path(t), t.TempDir())
	populate(t, etcd.Endpoint)
	source := dial(t, etcd.Endpoint, "root")
	c := startCluster(t, 3, withoutTask(testcluster.Options{Splits: []string{"/k/\x0020", "/k/\x0040"}}))
	f := &follower{t: t, Node: c.Nodes[1]}
	f.load(source, false)
	f.load(source, true)
	advance(t, source, 3)
	f.load(source, false)
	advance(t, source, 4)
	must(source.Compact(t.Context(), must(source.Delete(t.Context(), "/k/\x0030", clientv3.WithRange("/k/\x0050")))(t).Header.Revision))(t)
	writeHistory(t, source, 5, 30)
	f.load(source, true)
	f.promote(0)
	wantSame(t, "the promoted follower", observe(t, address(c.Nodes[0])), observe(t, etcd.Endpoint))
}

func TestBackupsOfAFollower(t *testing.T) {
	source, dir := leasedSource(t), t.TempDir()
	f := startFollower(t, testcluster.Options{Splits: []string{"/k/\x0030"}})
	wantNothingToBackUp := func() {
		t.Helper()
		stream := must(pb.NewMaintenanceClient(f.Client().ActiveConnection()).Snapshot(t.Context(), &pb.SnapshotRequest{}))(t)
		_, snapshotErr := stream.Recv()
		locked := must(testcluster.LockBackups(t.TempDir()))(t)
		defer locked.Close()
		_, backupErr := connect(t, f.Node).AddFull(t.Context(), locked, online.Succession{}, hangLimit)
		for _, err := range []error{snapshotErr, backupErr} {
			if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "loading") {
				t.Errorf("got %v", err)
			}
		}
	}
	advance(t, source, 1)
	f.load(source, false)
	wantNothingToBackUp()
	f.enter(placementpb.FollowMode_FOLLOW_MODE_STOPPED)
	wantNothingToBackUp()
	f.load(source, true)
	create(t, dir, f.Node, online.First)

	advance(t, source, 2)
	f.load(source, true)
	create(t, dir, f.Node, online.Compacted)

	// The lease's TTL comes after its keys.
	writeHistory(t, source, 3, 20)
	f.load(source, true)
	for _, ttl := range []int64{placementpb.UnknownLeaseTTL, leaseTTL} {
		check(t, f.do(func(task *background.Task, _ *ingest.Cluster) error {
			return f.writer.SetLeases(task, []ingest.Lease{{ID: int64(usedLease), TTL: ttl}})
		}))
		create(t, dir, f.Node, "")
	}

	snapshot := save(t, f.Client())
	fromSnapshot, fromBackup := newHawser(t, 1, 0), newHawser(t, 1, 0)
	fromSnapshot.restore(snapshot, 0)
	fromBackup.restorePoint(find(t, dir, archive.Selector{}))
	wantOrdinary(t, fromSnapshot, source)
	wantOrdinary(t, fromBackup, source)
	for _, path := range append(must(filepath.Glob(filepath.Join(dir, "*")))(t), snapshot) {
		if bytes.Contains(must(os.ReadFile(path))(t), []byte(sourceSecret)) {
			t.Errorf("%s has the credentials", path)
		}
	}
}

// The nodes hold back compacted history for a scheduled backup. It must not continue across a gap.
func TestScheduledBackupStartsAgainAfterALoadOrABump(t *testing.T) {
	source, dir := leasedSource(t), t.TempDir()
	f := startFollower(t, scheduledIn(dir, nil))
	revision := advance(t, source, 1)
	f.load(source, true)
	setSchedule(t, f.Client(), often(dir))
	ids := []string{backupID(awaitCovered(t, f.Node, revision))}

	revision = advance(t, source, 2)
	f.load(source, false)
	awaitFailure(t, f.Node, "loading")
	f.load(source, true)
	ids = append(ids, backupID(awaitCovered(t, f.Node, revision)))

	const bump = 1000
	f.promote(bump)
	ids = append(ids, backupID(awaitCovered(t, f.Node, revision+bump)))
	if len(slices.Compact(slices.Clone(ids))) != 3 {
		t.Errorf("the backups %q", ids)
	}
	f.Close()
	h := newHawser(t, 1, 0)
	h.restorePoint(find(t, dir, archive.Selector{}))
	wantOrdinary(t, h, source)
	if hash := must(h.Nodes[0].Client().HashKV(t.Context(), address(h.Nodes[0]), 0))(t); hash.CompactRevision != revision+bump {
		t.Errorf("compacted at %d, want %d", hash.CompactRevision, revision+bump)
	}
}

func TestRecoveryOfAFollower(t *testing.T) {
	source := leasedSource(t)
	f := startFollower(t, testcluster.Options{Splits: []string{"/k/\x0030"}})
	advance(t, source, 1)
	f.load(source, false)
	f.Kill()
	if _, err := datadir.PlanRecovery(t.Context(), datadir.Local(f.Dir()), recovery.Options{Consent: risk.Consent{KeepNewest: true}}); !errors.Is(err, recovery.ErrNotLoaded) {
		t.Fatalf("in the middle of a load: %v", err)
	}
	f.Restart()
	revision := writeHistory(t, source, 2, 30)
	f.load(source, true)
	f.Kill()
	if _, refusal := recoverText(t, 11, "apply", f.Dir(), "--data-dir", t.TempDir()); !strings.Contains(refusal, "--allow-second-primary") {
		t.Errorf("without consent: %s", refusal)
	}
	r := must(datadir.PlanRecovery(t.Context(), datadir.Local(f.Dir()), recovery.Options{Consent: risk.Consent{AllowSecondPrimary: true}}))(t)
	defer r.Close()
	if r.Proven != revision || r.Dropped != 0 || !strings.Contains(fmt.Sprint(r.Risks()), "is a follower") {
		t.Errorf("proven up to %d of %d, %d dropped, risks %q", r.Proven, revision, r.Dropped, r.Risks())
	}
	h := newHawser(t, 1, 0)
	cfg := h.restoreConfig(0)
	must(r.Apply(t.Context(), must(cfg.Target())(t)))(t)
	wantOrdinary(t, h, source)
}

func TestFollowerGetsNoSnapshotWithoutAQuorum(t *testing.T) {
	c, proxy := startWithProxy(t, 3)
	commit(t, c.Nodes[0].Client(), clientv3.OpPut("a", ""))
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	receive := func(ctx context.Context, via *clientv3.Client) error {
		stream, err := pb.NewMaintenanceClient(via.ActiveConnection()).Snapshot(ctx, &pb.SnapshotRequest{})
		for err == nil {
			_, err = stream.Recv()
		}
		return err
	}
	for _, via := range []*clientv3.Client{c.Nodes[0].Client(), proxy.Client()} {
		var err error
		testcluster.Wait(t, func() string { return fmt.Sprint("an operator's snapshot: ", err) }, func() bool {
			err = receive(t.Context(), via)
			return errors.Is(err, io.EOF)
		})
		err = receive(metadata.AppendToOutgoingContext(t.Context(), followwire.FollowerHeader, "1"), via)
		if code := status.Code(err); code != codes.Unavailable && code != codes.FailedPrecondition {
			t.Errorf("a follower's snapshot: %v", err)
		}
	}
}

// Only the meta group's log has the ingests that a lagging replica lacks.
func TestRecoveryOfAFollowerWithALaggingRange(t *testing.T) {
	source := testcluster.Start(t, testcluster.Options{}).Client()
	f := startFollower(t, testcluster.Options{Tune: func(c *node.CoreConfig) { c.Boundaries = [][]byte{[]byte("b")} }})
	core := f.Inside().Core()
	r := &recording{t: t, client: source, nodeID: core.NodeID}
	for phase := range 3 {
		r.revisions[phase] = commit(t, source, clientv3.OpPut("a/account", fmt.Sprint(-phase)), clientv3.OpPut("b/account", fmt.Sprint(phase)))
		f.load(source, true)
		testcluster.Wait(t, func() string { return "the ranges to report the ingest" }, func() bool {
			return !slices.ContainsFunc(must(meta.Load(core.DB))(t).Ranges(), func(r *meta.Range) bool { return len(r.Decided) > 0 })
		})
		r.engines[phase] = memoryEngine(t)
		t.Cleanup(func() { check(t, r.engines[phase].Close()) })
		copyRows(t, r.engines[phase], core.DB, nil, nil, nil)
	}
	lagging := r.assemble(map[uint64]progress{durable.MetaGroupID: {2, 2, false}, 1: {2, 2, true}, 2: {0, 0, true}}, noMarks)
	// The only voter lacks what its range has reported, so its directory counts as an older copy.
	r.wantPrefix(t, "a lagging range", r.plan(risk.Consent{AllowSecondPrimary: true, AllowLostWrites: true}, lagging), 2)
}

// The deletion needs a placeholder for each key, and the reload a tombstone for each.
func TestLoadOfLargeDeletions(t *testing.T) {
	const transactions = 80
	source := testcluster.Start(t, testcluster.Options{}).Client()
	f := startFollower(t, testcluster.Options{Splits: []string{"early/4", "late/4"}})
	for _, prefix := range []string{"early/", "late/"} {
		for i := range transactions {
			puts := make([]clientv3.Op, 128)
			for j := range puts {
				puts[j] = clientv3.OpPut(fmt.Sprint(prefix, i, "/", j), "")
			}
			commit(t, source, puts...)
		}
	}
	revision := commit(t, source, clientv3.OpDelete("early/", clientv3.WithPrefix()))
	must(source.Compact(t.Context(), revision))(t)
	f.load(source, true)
	c, deletes := f.Client(), 0
	for watch := c.Watch(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(revision)); deletes < transactions*128; {
		response := deadline.Receive(t, watch)
		check(t, response.Err())
		for _, e := range response.Events {
			if deletes++; e.Type != clientv3.EventTypeDelete || !bytes.HasPrefix(e.Kv.Key, []byte("early/")) {
				t.Fatalf("event %v", e)
			}
		}
	}
	commit(t, source, clientv3.OpDelete("late/1", clientv3.WithFromKey()))
	must(source.Compact(t.Context(), commit(t, source, clientv3.OpPut("late/5/5", "again"))))(t)
	f.load(source, true)
	f.promote(0)
	wantSame(t, "keys", describeKeys(t, c), describeKeys(t, source))
	if got := must(c.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t); got.Count != 129 {
		t.Errorf("%d keys", got.Count)
	}
}

func TestSupportBundleOfAFollowerHasNoCredentials(t *testing.T) {
	f, path := startFollower(t, testcluster.Options{}), filepath.Join(t.TempDir(), "bundle.tar.gz")
	f.enter(placementpb.FollowMode_FOLLOW_MODE_LOADING)
	run(t, compat.HawserBinary(t), "debug", "bundle", path, "--cpu-seconds", "0", "--endpoints", address(f.Node), "--command-timeout", "1m")
	bundle := string(must(io.ReadAll(must(gzip.NewReader(bytes.NewReader(must(os.ReadFile(path))(t))))(t)))(t))
	for text, want := range map[string]bool{
		sourceEndpoint: true, "errors.txt": false, sourceSecret: false, base64.StdEncoding.EncodeToString([]byte(sourceSecret)): false,
	} {
		if strings.Contains(bundle, text) != want {
			t.Errorf("the bundle has %q: %t", text, !want)
		}
	}
}
