package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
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
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const remoteCluster = 7

// strict are ranges over a small store that fail the test when they are asked what no
// router asks.
type strict struct {
	t     *testing.T
	store *mvcc.Store
	asked int
}

func newStrict(t *testing.T) *strict {
	t.Helper()
	opts := mvcc.EngineOptions(vfs.NewMem())
	opts.Logger = quiet{}
	db, err := pebble.Open("", opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	store, err := mvcc.Open(db, mvcc.NoHost, mvcc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for rev := int64(2); rev < 30; rev++ {
		b := db.NewBatch()
		key := fmt.Appendf(nil, "k%d", rev%9)
		eff := mvcc.Effect{Key: key, Value: make([]byte, rev), Version: 1}
		if rev >= 11 {
			eff.CreateRevision, eff.Version = 2+rev%9, 2
		}
		if err := store.Apply(b, rev, []mvcc.Effect{eff}); err != nil {
			t.Fatal(err)
		}
		if err := b.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	return &strict{t: t, store: store}
}

type quiet struct{}

func (quiet) Infof(string, ...any)                   {}
func (quiet) Errorf(string, ...any)                  {}
func (quiet) Fatalf(format string, args ...any)      { panic(fmt.Sprintf(format, args...)) }
func (quiet) Eventf(context.Context, string, ...any) {}
func (quiet) IsTracingEnabled(context.Context) bool  { return false }

func (s *strict) asks(rangeID uint64) {
	s.asked++
	if rangeID == 0 {
		s.t.Error("asked about no range")
	}
}

func (s *strict) piece(p rangepb.Piece) {
	s.asks(p.RangeID)
	if p.Span().IsEmpty() || p.Start == nil || p.End != nil && len(p.End) == 0 || p.Resolve < 0 {
		s.t.Errorf("asked for %+v", p)
	}
}

func (s *strict) Write(id, _ uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) {
	s.asks(id)
	if err := mvcc.CheckRequest(req, mvcc.Limits{MaxTxnOps: 1 << 30}); err != nil || req.IsReadOnly() {
		s.t.Errorf("asked to write %v: %v", req, err)
	}
	v, err := s.store.View(newest)
	if err != nil {
		s.t.Fatal(err)
	}
	defer v.Close()
	res, err := mvcc.Evaluate(v, req, mvcc.Env{Budget: &mvcc.Budget{Rows: 100, Bytes: 1 << 20}})
	if err != nil || len(res.Effects) == 0 {
		done(nil, rangepb.WriteAnswer{NoEffect: true, Err: err})
		return
	}
	done(res, rangepb.WriteAnswer{Revision: 30})
}

// Latch accepts a request without spans, with which the router probes a range.
func (s *strict) Latch(id, _ uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) {
	s.asks(id)
	for _, a := range spans {
		if (rangepb.Span{Start: a.Start, End: a.End}).IsEmpty() {
			s.t.Errorf("latch of %+v", a)
		}
	}
	if owner.NodeId == 0 || owner.Number == 0 {
		s.t.Errorf("latch of %v on %d spans", owner, len(spans))
	}
	done(rangepb.LatchAnswer{Term: 1})
}

func (s *strict) Unlatch(id uint64, _ *placementpb.TxnID) { s.asks(id) }

func (s *strict) Await(id, _ uint64, rev int64, done func(error)) {
	if s.asks(id); rev < 0 {
		s.t.Errorf("wait for revision %d", rev)
	}
	done(nil)
}

func (s *strict) View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error) {
	if s.piece(pieces[0]); rev <= 0 {
		s.t.Errorf("view at %d", rev)
	}
	return s.store.View(rev)
}

func (s *strict) HashEntries(rev, compacted int64, p rangepb.Piece, w mvcc.HashWindow, limit int, pause func() error) ([]mvcc.HashEntry, []byte, error) {
	s.piece(p)
	return s.store.HashEntries(p.Start, p.End, rev, compacted, w, limit, pause)
}

func (s *strict) HalfKey(p rangepb.Piece) ([]byte, error) {
	s.piece(p)
	return s.store.HalfKey(p.Start, p.End, func() ([]byte, error) { return nil, nil })
}

func (s *strict) Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error) {
	spans := make([]mvcc.Access, len(pieces))
	for i, p := range pieces {
		s.piece(p)
		if spans[i] = (mvcc.Access{Start: p.Start, End: p.End}); i > 0 && (spans[i-1].End == nil || bytes.Compare(spans[i-1].End, p.Start) > 0) {
			s.t.Errorf("events of %+v", pieces)
		}
	}
	return s.store.ReadEvents(spans, from, upTo, limit, pause)
}

func (s *strict) Replica(id uint64) (rangepb.Span, int64, error) {
	s.asks(id)
	return rangepb.Span{Start: []byte{}}, 29, nil
}

func (s *strict) Previous(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	return s.store.PrevKV(key, rev+1)
}

func (s *strict) PendingOf(uint64) ([]mvcc.PendingSpan, error) { return nil, nil }

func (s *strict) LeaseKeys(lease int64, p rangepb.Piece, limit int) ([][]byte, []byte, error) {
	if s.piece(p); limit <= 0 || limit > maxLeaseKeys {
		s.t.Errorf("%d keys of a lease", limit)
	}
	return mvcc.LeaseKeys(s.store.Latest(), lease, p.Start, p.End, limit)
}

func (s *strict) PrepareSplit([]byte)           {}
func (s *strict) Nudge(id uint64)               { s.asks(id) }
func (s *strict) Wake(id uint64)                { s.asks(id) }
func (s *strict) Check([]rangepb.Piece) error   { return nil }
func (s *strict) Resolved(uint64) (int64, bool) { return 29, true }

func (s *strict) transfer(id, node uint64, done func(error)) {
	if s.asks(id); node == 0 {
		s.t.Error("asked to hand a range over to nobody")
	}
	done(nil)
}

// call calls a unary method with a message that is encoded.
func call(s *Server, method int, encoded []byte) (any, error) {
	m := methods[method]
	return m.Handler(s, context.Background(), func(in any) error {
		if err := proto.Unmarshal(encoded, in.(proto.Message)); err != nil {
			return malformed(err)
		}
		return nil
	}, nil)
}

// methods are the unary calls, and the requests that streams carry.
var methods = append(slices.Clone(rangepb.Ranges_ServiceDesc.Methods),
	grpc.MethodDesc{MethodName: "Write", Handler: func(s any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		m := &rangepb.WriteRequest{}
		if err := decode(m); err != nil {
			return nil, err
		}
		result, err := wait(ctx, func(m *rangepb.WriteRequest, done func(WriteResult)) error {
			return s.(*Server).StartWrite(0, m, done)
		}, m)
		if err != nil {
			return nil, err
		}
		a := result.Encode()
		if a.Malformed != "" {
			return nil, status.Error(codes.InvalidArgument, a.Malformed)
		}
		return a.Answer, nil
	}},
	grpc.MethodDesc{MethodName: "Latch", Handler: func(s any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		m := &rangepb.LatchRequest{}
		if err := decode(m); err != nil {
			return nil, err
		}
		return wait(ctx, s.(*Server).StartLatch, m)
	}},
)

func methodOf(t testing.TB, name string) int {
	for i, m := range methods {
		if m.MethodName == name {
			return i
		}
	}
	t.Fatalf("no method %s", name)
	return 0
}

// requests are well formed, by method.
func requests() map[string]proto.Message {
	span := &rangepb.KeySpan{Start: []byte("k1"), End: []byte("k7")}
	piece := &rangepb.PieceRef{RangeId: 1, Epoch: 1, Span: span, Resolve: 5}
	put, _ := proto.Marshal(&pb.PutRequest{Key: []byte("k2"), Value: []byte("v"), PrevKv: true})
	owner := &rangepb.Owner{NodeId: 1, Session: 1, Number: 1}
	return map[string]proto.Message{
		"Write":   &rangepb.WriteRequest{ClusterId: remoteCluster, RangeId: 1, Epoch: 1, Request: &rangepb.WriteRequest_Put{Put: put}},
		"Latch":   &rangepb.LatchRequest{ClusterId: remoteCluster, RangeId: 1, Epoch: 1, Owner: owner, Spans: []*rangepb.LatchSpan{{Span: span, Write: true}}},
		"Unlatch": &rangepb.UnlatchRequest{ClusterId: remoteCluster, RangeId: 1, Owner: owner},
		"Await":   &rangepb.AwaitRequest{ClusterId: remoteCluster, RangeId: 1, Epoch: 1, Revision: 5},
		"Read": &rangepb.ReadRequest{ClusterId: remoteCluster, Piece: piece, Revision: 20, MaxBytes: 50, Ops: []*rangepb.ReadOp{
			{Span: &rangepb.KeySpan{Start: []byte("k2"), End: []byte("k2\x00")}}, {Span: span, Count: true}, {Span: span, Limit: 3, KeysOnly: true}, {Span: span},
		}},
		"Hash":    &rangepb.HashRequest{ClusterId: remoteCluster, Piece: piece, Revision: 20, AfterRevision: -1, UpToRevision: 100},
		"HalfKey": &rangepb.HalfKeyRequest{ClusterId: remoteCluster, Piece: piece},
		"Events": &rangepb.EventsRequest{ClusterId: remoteCluster, FromRevision: 3, UpTo: 20, MaxBytes: 50, Pieces: []*rangepb.PieceRef{
			{RangeId: 1, Epoch: 1, Span: &rangepb.KeySpan{Start: []byte("k1"), End: []byte("k2")}}, {RangeId: 2, Epoch: 1, Span: &rangepb.KeySpan{Start: []byte("k5")}},
		}},
		"LeaseKeys":      &rangepb.LeaseKeysRequest{ClusterId: remoteCluster, Piece: piece, Lease: 7, Limit: 2},
		"TransferLeader": &rangepb.TransferLeaderRequest{ClusterId: remoteCluster, RangeId: 1, NodeId: 2},
		"Prod":           &rangepb.ProdRequest{ClusterId: remoteCluster, RangeId: 1, Nudge: true, Wake: true, PrepareSplit: []byte("k3")},
	}
}

// Whatever a peer sends: the ranges hear only of what a router would ask, and the answer
// is bounded.
func FuzzServer(f *testing.F) {
	for name, m := range requests() {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(methodOf(f, name), b)
	}
	f.Fuzz(func(t *testing.T, method int, encoded []byte) {
		n := len(methods)
		ranges := newStrict(t)
		out, err := call(NewServer(Config{ClusterID: remoteCluster, Ranges: ranges, Transfer: ranges.transfer}), (method%n+n)%n, encoded)
		if err != nil {
			if c := status.Code(err); c != codes.InvalidArgument && c != codes.FailedPrecondition && c != codes.Unimplemented {
				t.Fatalf("%v", err)
			}
			if ranges.asked > 0 {
				t.Fatalf("a request that is refused was asked of the ranges: %v", err)
			}
			return
		}
		if size := proto.Size(out.(proto.Message)); size > 2*maxChunkBytes {
			t.Fatalf("answer of %d bytes", size)
		}
	})
}

func (*strict) PinVersions(int64, int64, []rangepb.Piece) (mvcc.PinnedVersions, error) {
	return nil, errors.ErrUnsupported
}
