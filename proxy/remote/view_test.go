package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/mvcc/counts"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
)

const cluster = 7

// newStore returns a store with random versions of keys "a" to "z" at revisions up to the
// one that is returned.
func newStore(t *testing.T, rnd *rand.Rand) (*mvcc.Store, int64) {
	t.Helper()
	opts := mvcc.EngineOptions(vfs.NewMem())
	opts.Logger = quiet{}
	db, err := pebble.Open("", opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	store, err := mvcc.Open(db, mvcc.NoHost, mvcc.Options{Counts: counts.Options{RunKeys: 8, StepKeys: 2, PageRuns: 4}})
	if err != nil {
		t.Fatal(err)
	}
	rev := int64(1)
	for range 120 {
		rev++
		v, err := store.View(newest)
		if err != nil {
			t.Fatal(err)
		}
		req := &mvcc.Request{Put: &pb.PutRequest{Key: randomKey(rnd), Value: bytes.Repeat([]byte("v"), rnd.Intn(40)), Lease: int64(rnd.Intn(3))}}
		if rnd.Intn(5) == 0 {
			req = &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: randomKey(rnd)}}
		}
		res, err := mvcc.Evaluate(v, req, mvcc.Env{})
		if err != nil {
			t.Fatal(err)
		}
		_ = v.Close()
		b := db.NewBatch()
		if err := store.Apply(b, rev, res.Effects); err != nil {
			t.Fatal(err)
		}
		if err := b.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	return store, rev
}

type quiet struct{}

func (quiet) Infof(string, ...any)                   {}
func (quiet) Errorf(string, ...any)                  {}
func (quiet) Fatalf(format string, args ...any)      { panic(fmt.Sprintf(format, args...)) }
func (quiet) Eventf(context.Context, string, ...any) {}
func (quiet) IsTracingEnabled(context.Context) bool  { return false }

func randomKey(rnd *rand.Rand) []byte {
	return []byte(fmt.Sprintf("%c%d", 'a'+rnd.Intn(26), rnd.Intn(4)))
}

// node has the replicas of some ranges, and all their data.
type node struct {
	t     testing.TB
	store *mvcc.Store
	// refuse, if set, is asked before each read.
	refuse func(p rangepb.Piece) error
	reads  atomic.Int64
	write  func(done func(*mvcc.Result, rangepb.WriteAnswer))
	// writeOf, if not nil, is asked in place of write.
	writeOf func(*mvcc.Request, func(*mvcc.Result, rangepb.WriteAnswer))
	latch   func(done func(rangepb.LatchAnswer))
	// behind: its replicas never resolve what is waited for.
	behind bool
	// empty: its replicas are listed and have no data.
	empty bool
	// given back
	unlatched chan uint64
	// woken gets the id of the node when a range is woken, if it is set.
	woken chan uint64
	id    uint64
	// leader is the replica that leads as far as is known here.
	leader atomic.Uint64
	// transfer hands a range over.
	transfer func(rangeID, to uint64, done func(error))
}

func (n *node) Leader(uint64) uint64 { return n.leader.Load() }

func (n *node) Write(_, _ uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) {
	if n.writeOf != nil {
		n.writeOf(req, done)
		return
	}
	n.write(done)
}

func (n *node) Latch(_, _ uint64, _ *placementpb.TxnID, _ []mvcc.Access, done func(rangepb.LatchAnswer)) {
	n.latch(done)
}
func (n *node) Unlatch(rangeID uint64, _ *placementpb.TxnID) { n.unlatched <- rangeID }
func (n *node) Await(_, _ uint64, _ int64, done func(error)) {
	if !n.behind {
		done(nil)
	}
}
func (n *node) LeaseKeys(lease int64, p rangepb.Piece, limit int) ([][]byte, []byte, error) {
	return mvcc.LeaseKeys(n.store.Latest(), lease, p.Start, p.End, limit)
}
func (n *node) HalfKey(p rangepb.Piece) ([]byte, error) {
	return n.store.HalfKey(p.Start, p.End, func() ([]byte, error) { return nil, nil })
}
func (n *node) PrepareSplit([]byte) {}
func (n *node) Nudge(uint64)        {}
func (n *node) Wake(uint64) {
	if n.woken != nil {
		n.woken <- n.id
	}
}
func (n *node) Have(rangepb.Span) bool        { return !n.empty }
func (n *node) Resolved(uint64) (int64, bool) { return 1 << 40, !n.empty }

func (n *node) Check([]rangepb.Piece) error {
	if n.empty {
		return &rangepb.Error{Kind: rangepb.Unresolved, RangeID: 1}
	}
	return nil
}

func (n *node) View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error) {
	n.reads.Add(1)
	for _, p := range pieces {
		if n.refuse != nil {
			if err := n.refuse(p); err != nil {
				return nil, err
			}
		}
	}
	return n.store.View(rev)
}

func (n *node) HashVersions(rev, compacted int64, pieces []rangepb.Piece, h *mvcc.Hasher) error {
	for _, p := range pieces {
		if err := n.store.HashVersions(p.Start, p.End, rev, compacted, h); err != nil {
			return err
		}
	}
	return nil
}

func (n *node) HashEntries(rev, compacted int64, p rangepb.Piece, w mvcc.HashWindow, _ int, pause func() error) ([]mvcc.HashEntry, []byte, error) {
	return n.store.HashEntries(p.Start, p.End, rev, compacted, w, 3, pause)
}

func (n *node) Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error) {
	spans := make([]mvcc.Access, len(pieces))
	for i, p := range pieces {
		if n.refuse != nil {
			if err := n.refuse(p); err != nil {
				return mvcc.EventsPart{}, err
			}
		}
		spans[i] = mvcc.Access{Start: p.Start, End: p.End}
	}
	return n.store.ReadEvents(spans, from, upTo, limit, pause)
}

func (n *node) Replica(uint64) (rangepb.Span, int64, error) {
	return rangepb.Span{}, 0, errors.New("not here")
}

func (n *node) Previous(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	return n.store.PrevKV(key, rev+1)
}

func (n *node) PendingOf(uint64) ([]mvcc.PendingSpan, error) { return nil, nil }

// fakeWire is the connections to nodes in this process.
type fakeWire map[uint64]*node

func (w fakeWire) conn(id uint64) (grpc.ClientConnInterface, error) {
	n := w[id]
	if n == nil {
		return nil, errors.New("no such node")
	}
	return loopback{rangeremote.NewServer(rangeremote.Config{ClusterID: cluster, Ranges: n, Transfer: n.transfer})}, nil
}

// loopback encodes what crosses, and calls the server on the caller's goroutine.
type loopback struct{ server *rangeremote.Server }

func (l loopback) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	for _, m := range rangepb.Ranges_ServiceDesc.Methods {
		if "/"+rangepb.Ranges_ServiceDesc.ServiceName+"/"+m.MethodName == method {
			out, err := m.Handler(l.server, ctx, func(in any) error { return cross(args, in) }, nil)
			if err != nil {
				return err
			}
			return cross(out, reply)
		}
	}
	return status.Error(codes.Unimplemented, method)
}

func (l loopback) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	if method == rangepb.Ranges_Writes_FullMethodName || method == rangepb.Latching_Latches_FullMethodName {
		handlers := streamHandlers{}
		l.server.Register(handlers)
		return newWritesPipe(ctx, handlers[method]), nil
	}
	return &call{l: l, ctx: ctx, method: method}, nil
}

// streamHandlers has the streams of registered services, by method.
type streamHandlers map[string]func(grpc.ServerStream) error

func (h streamHandlers) RegisterService(d *grpc.ServiceDesc, server any) {
	for _, s := range d.Streams {
		h["/"+d.ServiceName+"/"+s.StreamName] = func(stream grpc.ServerStream) error { return s.Handler(server, stream) }
	}
}

// writesPipe is a stream of writes or latches, both ends of it.
type writesPipe struct {
	grpc.ClientStream
	ctx   context.Context
	there chan proto.Message
	back  chan proto.Message
	ended chan error
}

func newWritesPipe(ctx context.Context, serve func(grpc.ServerStream) error) *writesPipe {
	p := &writesPipe{ctx: ctx, there: make(chan proto.Message), back: make(chan proto.Message), ended: make(chan error, 1)}
	go func() { p.ended <- serve(writesEnd{p: p}) }()
	return p
}

func pass(ctx context.Context, to chan proto.Message, m any) error {
	select {
	case to <- proto.CloneOf(m.(proto.Message)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *writesPipe) SendMsg(m any) error { return pass(p.ctx, p.there, m) }

func (p *writesPipe) RecvMsg(m any) error {
	select {
	case got := <-p.back:
		return cross(got, m)
	case err := <-p.ended:
		return err
	}
}

// writesEnd is the server's end.
type writesEnd struct {
	grpc.ServerStream
	p *writesPipe
}

func (e writesEnd) Context() context.Context { return e.p.ctx }
func (e writesEnd) SendMsg(m any) error      { return pass(e.p.ctx, e.p.back, m) }

func (e writesEnd) RecvMsg(m any) error {
	select {
	case got := <-e.p.there:
		return cross(got, m)
	case <-e.p.ctx.Done():
		return e.p.ctx.Err()
	}
}

// call is one unary call by its stream.
type call struct {
	grpc.ClientStream
	l      loopback
	ctx    context.Context
	method string
	in     any
}

func (c *call) SendMsg(m any) error { c.in = m; return nil }
func (c *call) CloseSend() error    { return nil }
func (c *call) RecvMsg(m any) error { return c.l.Invoke(c.ctx, c.method, c.in, m) }

func cross(from, to any) error {
	b, err := proto.Marshal(from.(proto.Message))
	if err != nil {
		return err
	}
	return proto.Unmarshal(b, to.(proto.Message))
}

// layout are ranges that begin at keys; each has replicas on the nodes given for it.
type layout struct {
	ranges []*rangepb.RangeDescriptor
}

func newLayout(starts []string, replicas ...[]uint64) *layout {
	l := &layout{}
	for i, s := range starts {
		d := &rangepb.RangeDescriptor{RangeId: uint64(i + 1), Epoch: 1, Start: []byte(s)}
		if i+1 < len(starts) {
			d.End = []byte(starts[i+1])
		}
		for _, id := range replicas[i%len(replicas)] {
			d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: id, ReplicaId: 10 * id})
		}
		l.ranges = append(l.ranges, d)
	}
	return l
}

func (l *layout) descriptor(id uint64) *rangepb.RangeDescriptor {
	for _, d := range l.ranges {
		if d.RangeId == id {
			return d
		}
	}
	return nil
}

func (l *layout) lookup(key []byte) *rangepb.RangeDescriptor {
	for _, d := range l.ranges {
		if d.Span().Contains(key) {
			return d
		}
	}
	return nil
}

// pieces covers a span.
func (l *layout) pieces(span rangepb.Span) (out []rangepb.Piece) {
	for _, d := range l.ranges {
		if d.Span().Overlaps(span) {
			clip := d.Span().Clip(span)
			out = append(out, rangepb.Piece{RangeID: d.RangeId, Epoch: 1, Start: clip.Start, End: clip.End})
		}
	}
	return out
}

func (l *layout) config(w fakeWire) Config {
	return Config{ClusterID: cluster, NodeID: 1, Descriptor: l.descriptor, Lookup: l.lookup, Conn: w.conn}
}

func newRanges(t *testing.T, cfg Config) *Ranges {
	r := newWithDefaults(cfg)
	var ranges []*rangepb.RangeDescriptor
	for id := uint64(1); cfg.Descriptor(id) != nil; id++ {
		ranges = append(ranges, cfg.Descriptor(id))
	}
	r.Cut(&placementpb.Cut{First: true, Descriptors: ranges})
	t.Cleanup(r.Close)
	return r
}

// What is read of pieces that are here and elsewhere is what one view of all has, whatever
// is asked and however small the chunks are.
func TestPiecesAreReadAsOneView(t *testing.T) {
	for seed := range int64(12) {
		rnd := rand.New(rand.NewSource(seed))
		store, last := newStore(t, rnd)
		nodes := fakeWire{2: {t: t, store: store}, 3: {t: t, store: store}}
		l := newLayout([]string{"", "c", "c1", "h", "m", "p", "x"}, []uint64{2}, []uint64{1, 3}, []uint64{3, 2})
		cfg := l.config(nodes)
		cfg.ChunkBytes = uint32(1 + rnd.Intn(200))
		if seed%3 != 0 {
			cfg.Local = &node{t: t, store: store}
		} else {
			l.ranges[1].Replicas[0].NodeId = 2
			l.ranges[4].Replicas[0].NodeId = 2
		}
		r := newRanges(t, cfg)
		for range 100 {
			compareOnce(t, rnd, r, l, store, last)
		}
	}
}

func compareOnce(t *testing.T, rnd *rand.Rand, r *Ranges, l *layout, store *mvcc.Store, last int64) {
	t.Helper()
	span := rangepb.Span{Start: randomKey(rnd), End: randomKey(rnd)}
	if rnd.Intn(4) == 0 {
		span.End = nil
	}
	if span.IsEmpty() {
		return
	}
	rev := 1 + rnd.Int63n(last)
	if rnd.Intn(4) == 0 {
		rev = newest
	}
	pieces := l.pieces(span)
	v, err := r.View(rev, pieces)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	want, err := store.View(rev)
	if err != nil {
		t.Fatal(err)
	}
	defer want.Close()
	req := &pb.RangeRequest{
		Key: span.Start, RangeEnd: span.End, Limit: int64(rnd.Intn(6) * rnd.Intn(6)),
		SortOrder: pb.RangeRequest_SortOrder(rnd.Intn(3)), SortTarget: pb.RangeRequest_SortTarget(rnd.Intn(5)),
		KeysOnly: rnd.Intn(3) == 0, CountOnly: rnd.Intn(5) == 0,
	}
	if span.End == nil {
		req.RangeEnd = []byte{0}
	}
	if rnd.Intn(3) == 0 {
		req.MinModRevision = rnd.Int63n(last)
	}
	if rnd.Intn(3) == 0 {
		req.MaxCreateRevision = rnd.Int63n(last)
	}
	if rnd.Intn(3) == 0 && rev != newest {
		req.Revision = 1 + rnd.Int63n(rev)
	}
	got, err := mvcc.EvaluateRange(v, &mvcc.Request{Range: req}, nil)
	if err != nil {
		t.Fatal(err)
	}
	expected, err := mvcc.EvaluateRange(want, &mvcc.Request{Range: req}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(got, expected) {
		t.Fatalf("%v at %d over %v:\n%v\nwant\n%v", req, rev, pieces, got, expected)
	}
	n, err := v.Count(span.Start, span.End)
	if err != nil {
		t.Fatal(err)
	}
	if m, _ := want.Count(span.Start, span.End); n != m {
		t.Fatalf("%d keys in %v, want %d", n, span, m)
	}
	var spans []mvcc.Access
	for range rnd.Intn(6) {
		if key := randomKey(rnd); span.Contains(key) {
			spans = append(spans, mvcc.Access{Start: key, End: append(bytes.Clone(key), 0)})
		}
	}
	if p, ok := v.(*view); ok {
		p.prefetch(spans)
	}
	for range 2 {
		for _, s := range spans {
			kv, err := v.Get(s.Start)
			if err != nil {
				t.Fatal(err)
			}
			if other, _ := want.Get(s.Start); !proto.Equal(kv, other) {
				t.Fatalf("%q: %v, want %v", s.Start, kv, other)
			}
			if kv != nil {
				kv.Value = nil // it is the caller's
			}
		}
	}
	// A scan whose limit was too low, and one that ends in the middle.
	for _, limit := range []int64{0, 1, 3} {
		stop := rnd.Intn(12)
		scan := func(v mvcc.View) (keys []string) {
			err := v.Scan(span.Start, span.End, mvcc.ScanOptions{Limit: limit}, func(kv *mvccpb.KeyValue) (bool, error) {
				keys = append(keys, string(kv.Key)+"="+string(kv.Value))
				return len(keys) != stop, nil
			})
			if err != nil {
				t.Fatal(err)
			}
			return keys
		}
		if got, want := fmt.Sprint(scan(v)), fmt.Sprint(scan(want)); got != want {
			t.Fatalf("scan of %v, limit %d, end after %d: %v, want %v", span, limit, stop, got, want)
		}
	}
}

// The hash is that of one store, in several walks and small parts.
func TestHashOfPieces(t *testing.T) {
	rnd := rand.New(rand.NewSource(1))
	store, last := newStore(t, rnd)
	l := newLayout([]string{"", "c", "h", "m"}, []uint64{2}, []uint64{1}, []uint64{3, 2})
	cfg := l.config(fakeWire{2: {t: t, store: store}, 3: {t: t, store: store}})
	cfg.Local = &node{t: t, store: store}
	r := newRanges(t, cfg)
	for _, limit := range []int{0, 2, 10} {
		for _, rev := range []int64{2, last / 2, last} {
			sum := func(add func(h *mvcc.Hasher) error) uint32 {
				h := mvcc.NewHasher(limit)
				for more := true; more; more = h.EndWalk() {
					if err := add(h); err != nil {
						t.Fatal(err)
					}
				}
				return h.Sum()
			}
			got := sum(func(h *mvcc.Hasher) error {
				return r.HashVersions(rev, -1, l.pieces(rangepb.Span{Start: []byte{}}), h)
			})
			want := sum(func(h *mvcc.Hasher) error { return store.HashVersions([]byte{}, nil, rev, -1, h) })
			if got != want {
				t.Errorf("hash at %d with %d entries: %x, want %x", rev, limit, got, want)
			}
		}
	}
}

// A read goes to another replica when one does not answer or is damaged; a range that was
// split is stale for all, with what is newer.
func TestReadsPassOverReplicas(t *testing.T) {
	rnd := rand.New(rand.NewSource(2))
	store, last := newStore(t, rnd)
	bad, good := &node{t: t, store: store}, &node{t: t, store: store}
	l := newLayout([]string{""}, []uint64{2, 3, 4})
	nodes := fakeWire{3: bad, 4: good}
	r := newRanges(t, l.config(nodes))
	bad.refuse = func(p rangepb.Piece) error { return &rangepb.Error{Kind: rangepb.Corrupt, RangeID: p.RangeID} }
	read := func() error {
		v, err := r.View(last, l.pieces(rangepb.Span{Start: []byte("a")}))
		if err != nil {
			t.Fatal(err)
		}
		defer v.Close()
		_, err = v.Get([]byte("a0"))
		return err
	}
	if err := read(); err != nil || bad.reads.Load() != 1 || good.reads.Load() != 1 {
		t.Fatalf("%v; %d and %d reads", err, bad.reads.Load(), good.reads.Load())
	}
	if err := read(); err != nil || bad.reads.Load() != 1 || good.reads.Load() != 2 {
		t.Fatalf("%v: the replica that answered was not asked first: %d and %d reads", err, bad.reads.Load(), good.reads.Load())
	}
	newer := &rangepb.RangeDescriptor{RangeId: 1, Epoch: 2, End: []byte("b")}
	good.refuse = func(p rangepb.Piece) error {
		return &rangepb.Error{Kind: rangepb.Stale, RangeID: p.RangeID, Descriptors: []*rangepb.RangeDescriptor{newer}}
	}
	var re *rangepb.Error
	if err := read(); !errors.As(err, &re) || re.Kind != rangepb.Stale || len(re.Descriptors) != 1 || !proto.Equal(re.Descriptors[0], newer) || bad.reads.Load() != 1 {
		t.Fatalf("%v; %d reads of the other", err, bad.reads.Load())
	}
	good.refuse = func(rangepb.Piece) error { return mvcc.ErrCompacted }
	if err := read(); !errors.Is(err, mvcc.ErrCompacted) {
		t.Fatal(err)
	}
	good.refuse = bad.refuse
	if err := read(); !errors.As(err, &re) || re.Kind != rangepb.Unresolved {
		t.Fatalf("node 2 may have a good one: %v", err)
	}
	nodes[2] = bad
	bad.reads.Store(1)
	if err := read(); !errors.As(err, &re) || re.Kind != rangepb.Corrupt || bad.reads.Load() != 3 {
		t.Fatalf("%v; %d reads of the other", err, bad.reads.Load())
	}
}

// takenUpTo is a watch that has the events of all keys up to a revision.
type takenUpTo struct {
	Watch
	revision int64
}

func (w takenUpTo) Taken(rangepb.Span) int64 { return w.revision }

// A serializable read takes its revision from the feeds, and names nothing to resolve. The
// replica that is asked first may be behind the one that the feed comes from.
func TestSerializableReadPassesOverAReplicaBehindTheFeed(t *testing.T) {
	store, last := newStore(t, rand.New(rand.NewSource(1)))
	var servedBy int64
	resolved := func(upTo int64) *node {
		return &node{t: t, store: store, refuse: func(p rangepb.Piece) error {
			if p.Resolve > upTo {
				return &rangepb.Error{Kind: rangepb.Unresolved, RangeID: p.RangeID}
			}
			servedBy = upTo
			return nil
		}}
	}
	r := newRanges(t, newLayout([]string{""}, []uint64{2, 3}).config(fakeWire{2: resolved(last - 1), 3: resolved(last)}))
	newFeeds(r, takenUpTo{revision: last})
	v, err := r.View(last+5, []rangepb.Piece{{RangeID: 1, Epoch: 1}}) // other ranges were written to since
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	if _, err := v.Get([]byte("a0")); err != nil || servedBy != last {
		t.Errorf("served by a replica that has resolved %d of %d: %v", servedBy, last, err)
	}
}

func (*node) PinVersions(int64, int64, []rangepb.Piece) (mvcc.PinnedVersions, error) {
	return nil, errors.ErrUnsupported
}
