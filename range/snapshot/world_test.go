package snapshot

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/mvcc/counts"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/support/history"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// node is an engine with replicas, driven by hand.
type node struct {
	t     testing.TB
	id    uint64
	fs    *vfs.MemFS
	opts  *pebble.Options
	db    *pebble.DB
	store *mvcc.Store
	logs  map[uint64]*raftlog.Log
}

// intact allows every excise. The tests of range/host have corrupt tables.
type intact struct{}

func (intact) CheckExcise(_, _ []byte) error { return nil }

type quiet struct{}

func (quiet) Infof(string, ...any)              {}
func (quiet) Errorf(string, ...any)             {}
func (quiet) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func newNode(t testing.TB, id uint64) *node {
	n := &node{t: t, id: id, fs: vfs.NewCrashableMem()}
	n.open()
	t.Cleanup(func() { must(t, n.db.Close()) })
	return n
}

func (n *node) open() {
	n.opts = mvcc.EngineOptions(n.fs)
	n.opts.Logger = quiet{}
	db, err := pebble.Open("db", n.opts)
	must(n.t, err)
	n.db = db
	n.store, err = mvcc.Open(db, mvcc.NoHost, mvcc.Options{Counts: counts.Options{RunKeys: 8, StepKeys: 2, PageRuns: 4}})
	must(n.t, err)
	n.logs = make(map[uint64]*raftlog.Log)
}

// crash loses what is not synced.
func (n *node) crash() {
	fs := n.fs.CrashClone(vfs.CrashCloneCfg{})
	must(n.t, n.db.Close())
	n.fs = fs
	n.open()
}

func descriptor(id, epoch uint64, start, end string) *rangepb.RangeDescriptor {
	return &rangepb.RangeDescriptor{RangeId: id, Start: []byte(start), End: []byte(end), Epoch: epoch,
		Replicas: []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}, {NodeId: 2, ReplicaId: 2}}}
}

// begin makes a replica.
func (n *node) begin(d *rangepb.RangeDescriptor, resolved int64) {
	b := n.db.NewBatch()
	_, err := replica.Stage(n.db, b, n.id, d, resolved)
	must(n.t, err)
	must(n.t, n.db.Apply(b, pebble.Sync))
	must(n.t, b.Close())
	n.boundaries(d)
}

func (n *node) boundaries(d *rangepb.RangeDescriptor) {
	for _, key := range [][]byte{d.Start, d.End} {
		if len(key) > 0 {
			must(n.t, n.store.EnsureBoundary(key))
		}
	}
}

func (n *node) log(group uint64) *raftlog.Log {
	if n.logs[group] == nil {
		l, err := raftlog.Load(n.db, group)
		must(n.t, err)
		n.logs[group] = l
	}
	return n.logs[group]
}

// write applies a request to a range at a revision, as the next entry of its log.
func (n *node) write(group uint64, rev int64, r *mvcc.Request) {
	n.t.Helper()
	result, err := mvcc.Evaluate(n.store.Latest(), r, mvcc.Env{})
	must(n.t, err)
	n.apply(group, rev, result.Effects)
}

func (n *node) apply(group uint64, rev int64, effects []mvcc.Effect) {
	l := n.log(group)
	last, _ := l.LastIndex()
	e := &raftpb.Entry{Index: proto.Uint64(last + 1), Term: proto.Uint64(2), Data: []byte("x")}
	state, err := proto.Marshal(&rangepb.RangeState{Format: 1, Resolved: rev})
	must(n.t, err)
	b := n.db.NewBatch()
	_, err = l.SetHardState(b, raftlog.HardState{Term: 2, Vote: l.HardState().Vote, Commit: last})
	must(n.t, err)
	must(n.t, l.Append(b, []*raftpb.Entry{e}))
	if len(effects) > 0 {
		must(n.t, n.store.Apply(b, rev, effects))
	}
	must(n.t, l.SetApplied(b, last+1, 2, func(dst []byte) []byte { return append(dst, state...) }))
	must(n.t, n.db.Apply(b, pebble.NoSync))
	must(n.t, b.Close())
}

func put(key, value string, lease int64) *mvcc.Request {
	return &mvcc.Request{Put: &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease}}
}

func del(key string) *mvcc.Request {
	return &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(key)}}
}

// compact forgets what is below a revision, and removes it.
func (n *node) compact(rev int64) {
	must(n.t, history.Compact(n.store.GC, rev, 100, n.store.Reindexing))
}

// message is raft's, for the replica of another node.
func (n *node) message(group uint64) *raftpb.Message {
	md, err := raftlog.ReadMetadata(n.db, group)
	must(n.t, err)
	return &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: proto.Uint64(n.id), To: proto.Uint64(3 - n.id), Term: proto.Uint64(2),
		Snapshot: &raftpb.Snapshot{Metadata: md}}
}

// chunks returns a whole stream.
func (n *node) chunks(group uint64) (chunks [][]byte) {
	n.t.Helper()
	src, err := NewSource(n.db, group, n.message(group))
	must(n.t, err)
	defer func() { must(n.t, src.Close()) }()
	for last := false; !last; {
		var c []byte
		c, last, err = src.Next(nil)
		must(n.t, err)
		chunks = append(chunks, c)
	}
	return chunks
}

func (n *node) incoming(name string) *Incoming {
	in, err := NewIncoming(n.db, n.opts, intact{}, n.fs.PathJoin("db", "snapshots", name))
	must(n.t, err)
	return in
}

// take makes a stream an Incoming.
func (n *node) take(chunks [][]byte) *Incoming {
	n.t.Helper()
	in := n.incoming("in")
	for _, c := range chunks {
		must(n.t, in.Take(c))
	}
	if !in.Done() {
		n.t.Fatal("the stream is not done")
	}
	return in
}

// ownRows are those of the replica's Raft state, as raftgroup gives them.
func (n *node) ownRows(in *Incoming) []raftlog.Row {
	index, term := in.Header().Index()
	var hs raftlog.HardState
	if l, err := raftlog.LoadBlank(n.db, in.Header().Group); err == nil {
		hs = l.HardState()
	}
	hs.Term = max(hs.Term, 2)
	return raftlog.RestoredRows(in.Header().Group, index, term, hs)
}

// install brings a snapshot of the group from one node to another.
func (n *node) install(from *node, group uint64) {
	n.t.Helper()
	in := n.take(from.chunks(group))
	must(n.t, in.Install(n.db, n.store, n.ownRows(in)))
	delete(n.logs, group)
}

// rows returns rows of the engine.
func (n *node) rows(lower, upper []byte) string {
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	must(n.t, err)
	var out bytes.Buffer
	for ok := it.First(); ok; ok = it.Next() {
		fmt.Fprintf(&out, "%x=%x\n", it.Key(), it.Value())
	}
	must(n.t, it.Close())
	return out.String()
}

// versions returns the rows of versions in a span.
func (n *node) versions(span rangepb.Span) string {
	lower, upper := mvcc.VersionSpan(span.Start, endOf(span))
	return n.rows(lower, upper)
}

// observe says all that can be read of a span from a revision on.
func (n *node) observe(span rangepb.Span, from, to int64, leases ...int64) string {
	n.t.Helper()
	var out bytes.Buffer
	for rev := from; rev <= to; rev++ {
		v, err := n.store.View(rev)
		must(n.t, err)
		r := &pb.RangeRequest{Key: span.Start, RangeEnd: span.End}
		if len(r.Key) == 0 {
			r.Key = []byte{0}
		}
		if len(r.RangeEnd) == 0 {
			r.RangeEnd = []byte{0}
		}
		resp, err := mvcc.EvaluateRange(v, &mvcc.Request{Range: r}, mvcc.Env{}.Response)
		must(n.t, err)
		count, err := v.Count(span.Start, endOf(span))
		must(n.t, err)
		fmt.Fprintf(&out, "@%d: %d %v\n", rev, count, resp.Kvs)
		must(n.t, v.Close())
	}
	must(n.t, history.Events(n.store, span.Start, endOf(span), from, to, true, func(e mvcc.Event) (bool, error) {
		fmt.Fprintf(&out, "event %d.%d %v %v %v\n", e.Revision, e.Sub, e.Delete, e.Kv, e.PrevKv)
		return true, nil
	}))
	for _, id := range leases {
		attached, _, err := mvcc.LeaseKeys(n.store.Latest(), id, span.Start, endOf(span), 1<<20)
		must(n.t, err)
		fmt.Fprintf(&out, "lease %d: %q\n", id, attached)
	}
	return out.String()
}

// same fails unless both nodes have the same of a range: the rows of versions, and
// what is read, from a revision on.
func same(t testing.TB, a, b *node, group uint64, from, to int64, leases ...int64) {
	t.Helper()
	saved, err := replica.Load(a.db, group)
	must(t, err)
	span := saved.Descriptor.Span()
	if x, y := a.versions(span), b.versions(span); x != y {
		t.Errorf("versions:\n%sand\n%s", x, y)
	}
	if x, y := a.observe(span, from, to, leases...), b.observe(span, from, to, leases...); x != y {
		t.Errorf("one node has\n%sthe other\n%s", x, y)
	}
	for _, kind := range []byte{durable.KindApplied, durable.KindConfState, durable.KindDescriptor, durable.KindRestored} {
		if x, y := a.rows(durable.GroupKey(group, kind), durable.GroupKey(group, kind+1)), b.rows(durable.GroupKey(group, kind), durable.GroupKey(group, kind+1)); x != y {
			t.Errorf("row %c of the group: %s and %s", kind, x, y)
		}
	}
	if _, err := raftlog.Load(b.db, group); err != nil {
		t.Error(err)
	}
}

func countRows(n *int64) func(*mvccpb.KeyValue) (bool, error) {
	return func(*mvccpb.KeyValue) (bool, error) { *n++; return true, nil }
}

func (intact) GuardExcise(_ pebble.KeyRange, excise func() error) error { return excise() }

// endOf returns the end of a span as mvcc wants it: nil for the end of the keyspace.
func endOf(s rangepb.Span) []byte { return append([]byte(nil), s.End...) }
