package host

import (
	"errors"
	"math"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
	"github.com/hawser-kv/hawser/range/store"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// receiver is node 2, whose ranges take snapshots. Background work waits until the test
// does it.
type receiver struct {
	*Host
	t          *testing.T
	engine     *engine.Engine
	disk       *shortFS
	background []func()
	installed  int
	applied    []rangepb.FeedChunk
	sent       []*OutgoingSnapshot
	said       said
	// free is the free disk space, in MiB.
	free uint64
}

func (r *receiver) Applied(c rangepb.FeedChunk, _ []mvcc.Event) { r.applied = append(r.applied, c) }
func (r *receiver) Send(*placementpb.ToSequencer)               {}
func (r *receiver) Session() (epoch, session uint64, ok bool)   { return 0, 0, false }

// idleMeta is a meta group that does nothing.
type idleMeta struct{}

func (idleMeta) Handle(any)         {}
func (idleMeta) Flush(*store.Round) {}
func (idleMeta) Tick()              {}
func (idleMeta) WantsTicks() bool   { return false }
func (idleMeta) Close(error)        {}

// shortFS opens no tables while the machine is short of file descriptors.
type shortFS struct {
	vfs.FS
	short atomic.Bool
}

func (f *shortFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if f.short.Load() && strings.HasSuffix(name, ".sst") {
		return nil, syscall.EMFILE
	}
	return f.FS.Open(name, opts...)
}

func openEngine(t *testing.T, fs vfs.FS, id uint64) (*engine.Engine, *mvcc.Store) {
	t.Helper()
	e, err := engine.Open(engine.Standalone(engine.Config{FS: fs, Dir: "data", NewIDs: func() (uint64, uint64) { return 1, id }}))
	must(t, err)
	t.Cleanup(func() { must(t, e.Close()) })
	data, err := mvcc.Open(e.DB, mvcc.NoHost, mvcc.Options{})
	must(t, err)
	return e, data
}

// newReceiver returns a node with replicas of the ranges.
func newReceiver(t *testing.T, ranges ...*rangepb.RangeDescriptor) *receiver {
	t.Helper()
	return openReceiver(t, vfs.NewCrashableMem(), ranges...)
}

// crash returns the node as it starts from what is synced now.
func (r *receiver) crash() *receiver {
	r.t.Helper()
	return openReceiver(r.t, r.disk.FS.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{}))
}

func openReceiver(t *testing.T, fs vfs.FS, ranges ...*rangepb.RangeDescriptor) *receiver {
	t.Helper()
	disk := &shortFS{FS: fs}
	e, data := openEngine(t, disk, 2)
	r := &receiver{t: t, engine: e, disk: disk, free: 1 << 20}
	for _, d := range ranges {
		begin(t, e.DB, 2, d, 1)
	}
	ids, err := replica.List(e.DB)
	must(t, err)
	no, idle := func(uint64) bool { return false }, func() {}
	r.Host = New(Config{
		Config: replica.Config{
			NodeID: 2, DB: e.DB, MVCC: data, Link: r, Events: r, Logger: zap.NewNop(), Silent: no, SpaceElsewhere: no,
			Pressure: func() int { return 0 }, FeedPressure: func(uint64) int { return 0 },
			Prefers: func([]byte, uint64) bool { return true },
			Home:    func() uint64 { return 0 }, LogBudget: raftlog.Unbounded(), LogLimit: func(uint64) uint64 { return 0 },
		},
		Failed: idle, Elsewhere: no, Meta: idleMeta{},
		Snapshots: SnapshotConfig{
			Patching: func(rangepb.Span) func() { return idle }, Installing: func(uint64) func() { return idle }, CatchingUp: func() bool { return false },
			Engine: e, Send: func(o *OutgoingSnapshot) { r.sent = append(r.sent, o) },
			Installed:  func() { r.installed++ },
			Background: func(f func()) { r.background = append(r.background, f) },
		},
	})
	r.Eraser.Connect(EraserConfig{Directory: func() Directory { return nil }, Erased: func(uint64, bool) {}})
	must(t, r.Snapshots.Recover(ids))
	must(t, r.Open(store.Config{ManualSync: true, Fault: e.Fault, Transport: &r.said,
		FreeBytes: func() (uint64, error) { return r.free << 20, nil }, Reserve: func() uint64 { return diskspace.Reserve }}))
	t.Cleanup(r.Store.Stop)
	return r
}

func descriptor(id uint64, start, end string) *rangepb.RangeDescriptor {
	return &rangepb.RangeDescriptor{RangeId: id, Start: []byte(start), End: []byte(end), Epoch: 1,
		Replicas: []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}, {NodeId: 2, ReplicaId: 2}, {NodeId: 3, ReplicaId: 3}}}
}

func begin(t *testing.T, db *pebble.DB, node uint64, d *rangepb.RangeDescriptor, resolved int64) {
	t.Helper()
	b := db.NewBatch()
	_, err := replica.Stage(db, b, node, d, resolved)
	must(t, err)
	must(t, b.Commit(pebble.Sync))
}

// stream is a snapshot of a range as node 1 has it: a key was put at revision 5.
func stream(t *testing.T, d *rangepb.RangeDescriptor, key string) [][]byte {
	t.Helper()
	return streamOfSize(t, d, key, 0)
}

// streamOfSize is stream from a sender that announces a size.
func streamOfSize(t *testing.T, d *rangepb.RangeDescriptor, key string, diskBytes int64) (chunks [][]byte) {
	t.Helper()
	e, data := openEngine(t, vfs.NewMem(), 1)
	begin(t, e.DB, 1, d, 1)
	log, err := raftlog.Load(e.DB, d.RangeId)
	must(t, err)
	result, err := mvcc.Evaluate(data.Latest(), &mvcc.Request{Put: &pb.PutRequest{Key: []byte(key), Value: []byte("v")}}, mvcc.Env{})
	must(t, err)
	last, _ := log.LastIndex()
	state, err := proto.Marshal(&rangepb.RangeState{Format: 1, Resolved: 5})
	must(t, err)
	b := e.DB.NewBatch()
	_, err = log.SetHardState(b, raftlog.HardState{Term: 2, Commit: last})
	must(t, err)
	must(t, log.Append(b, []*raftpb.Entry{{Index: proto.Uint64(last + 1), Term: proto.Uint64(2), Data: []byte("x")}}))
	must(t, data.Apply(b, 5, result.Effects))
	must(t, log.SetApplied(b, last+1, 2, func(dst []byte) []byte { return append(dst, state...) }))
	must(t, b.Commit(pebble.Sync))
	md, err := raftlog.ReadMetadata(e.DB, d.RangeId)
	must(t, err)
	src, err := snapshot.NewSource(e.DB, d.RangeId, &raftpb.Message{Type: raftpb.MsgSnap.Enum(),
		From: new(uint64(1)), To: new(d.Replicas[1].ReplicaId), Term: new(uint64(2)), Snapshot: &raftpb.Snapshot{Metadata: md}})
	must(t, err)
	src.Header().DiskBytes = diskBytes
	for last := false; !last; {
		var c []byte
		c, last, err = src.Next(nil)
		must(t, err)
		chunks = append(chunks, c)
	}
	must(t, src.Close())
	return chunks
}

// run does all rounds and syncs.
func (r *receiver) run() {
	r.t.Helper()
	for again := true; again; {
		again = false
		for worker := range r.Store.Workers() {
			worked, err := r.Store.RunRound(worker)
			must(r.t, err)
			synced, err := r.Store.SyncNext(worker)
			must(r.t, err)
			again = again || worked || synced
		}
	}
}

// behind does what waits in the background.
func (r *receiver) behind() {
	for len(r.background) > 0 {
		f := r.background[0]
		r.background = r.background[1:]
		f()
	}
}

// ending is what became of a snapshot.
type ending struct {
	calls int
	err   error
}

// receive gives the node a whole snapshot.
func (r *receiver) receive(chunks [][]byte) *ending {
	r.t.Helper()
	in, err := r.Snapshots.Take()
	must(r.t, err)
	for _, c := range chunks {
		must(r.t, in.Take(c))
	}
	e := &ending{}
	in.Received(func(err error) { e.calls++; e.err = err })
	return e
}

func (r *receiver) value(d *rangepb.RangeDescriptor, key string) string {
	r.t.Helper()
	v, err := r.View(math.MaxInt64, []rangepb.Piece{{RangeID: d.RangeId, Epoch: 1, Resolve: 5, Start: d.Start, End: d.Span().End}})
	if err != nil {
		return err.Error()
	}
	defer func() { must(r.t, v.Close()) }()
	kv, err := v.Get([]byte(key))
	must(r.t, err)
	return string(kv.GetValue())
}

// A snapshot takes the place of a replica. Its data is not read while it changes, the
// watchers hear of it, and the replica goes on without being asked for.
func TestSnapshotTakesThePlaceOfAReplica(t *testing.T) {
	d := descriptor(1, "", "")
	r := newReceiver(t, d)
	end := r.receive(stream(t, d, "k"))
	r.run()
	if end.calls != 0 || len(r.background) != 1 {
		t.Fatalf("%+v, %d in the background", end, len(r.background))
	}
	r.behind()
	if end.calls != 1 || end.err != nil || r.installed != 1 || len(r.applied) != 1 || r.applied[0].After != 5 || r.applied[0].UpTo != 5 {
		t.Errorf("%+v, installed %d, told %v", end, r.installed, r.applied)
	}
	if got := r.value(d, "k"); got != "v" {
		t.Errorf("it has %q", got)
	}
	r.run()
	if ids := r.Loaded(); len(ids) != 1 {
		t.Errorf("loaded: %v", ids)
	}
	if info := r.Store.Stats(); info.Loads != 2 {
		t.Errorf("%+v", info)
	}
	if left, err := r.engine.Options.FS.List(r.engine.SnapshotDir()); err != nil || len(left) != 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

// The place of a range that has not begun here is held by a blank replica. Should the range
// begin while a snapshot of it is put in place, nothing begins from rows that change.
func TestNoReplicaBeginsWhileItsDataIsReplaced(t *testing.T) {
	left, right := descriptor(1, "", "m"), descriptor(2, "m", "")
	r := newReceiver(t, left)
	end := r.receive(stream(t, right, "n"))
	r.run()
	if ids := r.Loaded(); len(ids) != 1 || ids[0] != 2 || len(r.background) != 1 {
		t.Fatalf("loaded %v, %d in the background", ids, len(r.background))
	}
	r.Store.Post(2, replica.Begun{})
	r.run()
	r.Store.Post(2, replica.Nudge{})
	r.run()
	if ids := r.Loaded(); len(ids) != 0 {
		t.Errorf("loaded while it is replaced: %v", ids)
	}
	r.behind()
	r.run()
	if ids := r.Loaded(); end.calls != 1 || end.err != nil || len(ids) != 1 {
		t.Errorf("%+v, loaded %v", end, ids)
	}
	if got := r.value(right, "n"); got != "v" {
		t.Errorf("it has %q", got)
	}
}

// What a shortage has interrupted is gone on with when somebody wants the range.
func TestInterruptedSnapshotIsGoneOnWith(t *testing.T) {
	d := descriptor(1, "", "")
	r := newReceiver(t, d)
	must(t, r.Readers.Replacing(1))
	r.Snapshots.mu.replacing[1] = false
	r.Store.Post(1, replica.Nudge{})
	r.run()
	if ids := r.Loaded(); len(ids) != 0 || len(r.background) != 1 {
		t.Fatalf("loaded %v, %d in the background", ids, len(r.background))
	}
	if err := r.Check([]rangepb.Piece{{RangeID: 1}}); err == nil {
		t.Error("it is read")
	}
	r.behind()
	r.run()
	if ids := r.Loaded(); len(ids) != 1 {
		t.Errorf("loaded %v", ids)
	}
	if err := r.Check([]rangepb.Piece{{RangeID: 1}}); err != nil {
		t.Error(err)
	}
}

// While the shortage lasts each that wants the range has it tried once, and nobody tries by
// himself.
func TestInterruptedSnapshotIsNotTriedWithoutEnd(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", ""))
	must(t, r.Readers.Replacing(1))
	r.Snapshots.mu.replacing[1] = false
	must(t, r.engine.DB.Flush())
	r.disk.short.Store(true)
	tries := 0
	try := func() {
		for r.run(); len(r.background) > 0 && tries < 10; r.run() {
			tries++
			f := r.background[0]
			r.background = r.background[1:]
			f()
		}
	}
	for want := 1; want <= 2; want++ {
		r.Store.Post(1, replica.Nudge{})
		if try(); tries != want {
			t.Fatalf("%d wanted it, it was tried %d times", want, tries)
		}
	}
	r.disk.short.Store(false)
	r.Store.Post(1, replica.Nudge{})
	try()
	if err := r.Check([]rangepb.Piece{{RangeID: 1}}); err != nil {
		t.Errorf("after the shortage: %v", err)
	}
}

// A snapshot that meets a store which has stopped, or that nobody wants, ends, and
// another may come.
func TestSnapshotThatNobodyTakesEnds(t *testing.T) {
	d := descriptor(1, "", "")
	chunks := stream(t, d, "k")
	r := newReceiver(t, d)
	first := r.receive(chunks)
	r.run()
	r.behind()
	r.run()
	again := r.receive(chunks)
	r.run()
	r.behind()
	if first.err != nil || again.calls != 1 || again.err != nil || r.installed != 1 {
		t.Errorf("first %+v, again %+v, installed %d", first, again, r.installed)
	}
	r.Store.Stop()
	last := r.receive(chunks)
	r.behind()
	if last.calls != 1 || !errors.Is(last.err, store.ErrStopped) {
		t.Errorf("after the end: %+v", last)
	}
	in, err := r.Snapshots.Take()
	must(t, err)
	must(t, in.Take(chunks[0])) // the span is free
	in.Abort()
}

// A snapshot for keys that another replica still has is refused: the split that gives them
// away is not applied here.
// The installation would fail, and the whole transfer would be repeated.
func TestSnapshotIsRefusedAtOnceWhileADeletionIsPending(t *testing.T) {
	d := descriptor(1, "", "")
	r := newReceiver(t, d)
	must(t, r.await(r.receive(stream(t, d, "n"))))
	b := r.engine.DB.NewBatch()
	must(t, r.cfg.MVCC.Apply(b, 6, []mvcc.Effect{{Key: []byte("n"), End: []byte("o"), Count: 1, Tombstone: true}}))
	must(t, b.Commit(pebble.Sync))
	for _, offered := range []*rangepb.RangeDescriptor{d, descriptor(1, "", "m")} {
		if err := r.offer(offered); !errors.Is(err, snapshot.ErrPending) || r.HashAwaited() != 6 {
			t.Errorf("the first chunk of %v: %v; revision %d is awaited", offered.Span(), err, r.HashAwaited())
		}
	}
	_, err := r.cfg.MVCC.MaterialiseStep(10)
	must(t, err)
	must(t, r.offer(d))
}

func TestSnapshotForKeysOfAnotherReplicaIsRefused(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", ""))
	if err := r.takeAll(stream(t, descriptor(2, "m", ""), "n")); !errors.Is(err, snapshot.ErrOverlap) {
		t.Errorf("%v", err)
	}
}

// The versions that a snapshot replaces go from every view of the engine, also from that of a
// snapshot which this node was sending when it led the range.
func TestRangeThatTakesASnapshotSendsNone(t *testing.T) {
	d := descriptor(1, "", "")
	r := newReceiver(t, d)
	md, err := raftlog.ReadMetadata(r.engine.DB, 1)
	must(t, err)
	r.Snapshots.Send(1, &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(uint64(2)), To: new(uint64(3)), Term: new(uint64(1)),
		Snapshot: &raftpb.Snapshot{Metadata: md}})
	out := r.sent[0]
	_, _, err = out.Next(nil)
	must(t, err)
	r.receive(stream(t, d, "k"))
	r.run()
	if _, _, err := out.Next(nil); !errors.Is(err, errStale) {
		t.Errorf("%v", err)
	}
	out.Done(errStale)
	r.behind()
	r.run()
}

// A watcher that reads the history of keys which are not here for now must not take it for
// complete.
func TestHistoryOfMissingKeysIsNotRead(t *testing.T) {
	d := descriptor(1, "", "m")
	r := newReceiver(t, d)
	pick := func(mvcc.EventRow) (want, more bool) { return true, true }
	take := func(mvcc.Event) error { return nil }
	read := func(start, end string) error {
		return r.PickEvents([]rangepb.Span{{Start: []byte(start), End: []byte(end)}}, 0, 1, mvcc.NoPrevious, pick, take)
	}
	missing := func(err error) bool {
		var re *rangepb.Error
		return errors.As(err, &re) && re.Kind == rangepb.Unresolved
	}
	if err := read("a", "m"); err != nil {
		t.Error(err)
	}
	if err := read("a", "n"); !missing(err) {
		t.Errorf("half of it is here: %v", err)
	}
	if _, err := r.Previous([]byte("p"), 1); !missing(err) {
		t.Errorf("previous version: %v", err)
	}
	must(t, r.Readers.Replacing(1))
	if err := read("a", "b"); !missing(err) {
		t.Errorf("while it is replaced: %v", err)
	}
	_, err := r.Readers.Replaced(1)
	must(t, err)
	if err := read("a", "b"); err != nil {
		t.Error(err)
	}
}

// A node without the meta group is not ended by a message for it.
func TestMessageForAMetaGroupThatIsNotHere(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", ""))
	r.Receive(durable.MetaGroupID, 2, &raftpb.Message{})
	r.run()
	r.Receive(1, 2, raftgroup.Sent{ReplicaID: 3})
	r.run()
}
