package rangewire

import (
	"fmt"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/wire"
)

// MaxMessageBytes is what a connection that carries rangepb.Ranges must let through: most
// messages have a megabyte at most, but a request of a client, a row and an answer may be
// as large as the effects of one revision.
const MaxMessageBytes = mvcc.MaxEffectsBytes + 16<<20

// Bounds of what one message names, in items; beyond, it is malformed.
const (
	// MaxLatchSpans of a latch: a transaction has some thousand operations at most.
	MaxLatchSpans = 1 << 20
	// MaxReadOps of a read.
	MaxReadOps = 4096
	// MaxEventPieces of a read of events.
	MaxEventPieces = 1 << 16
)

// AppendWrite puts a request of a client into m.
func AppendWrite(m *rangepb.WriteRequest, r *mvcc.Request) error {
	m.Permit = r.Permit
	if r.Stopwatch != nil {
		m.AgeMs = uint32(r.Stopwatch.Milliseconds())
	}
	switch {
	case r.Put != nil:
		b, err := proto.Marshal(r.Put)
		m.Request = &rangepb.WriteRequest_Put{Put: b}
		return err
	case r.DeleteRange != nil:
		b, err := proto.Marshal(r.DeleteRange)
		m.Request = &rangepb.WriteRequest_DeleteRange{DeleteRange: b}
		return err
	case r.Txn != nil:
		b, err := proto.Marshal(r.Import.Mark(r.Revisions.MarkTxn(r.Txn)))
		m.Request = &rangepb.WriteRequest_Txn{Txn: b}
		return err
	case r.Range != nil && m.Delegated:
		b, err := proto.Marshal(r.Revisions.MarkRange(r.Range))
		m.Request = &rangepb.WriteRequest_Range{Range: b}
		return err
	}
	return fmt.Errorf("%w: write without content", ErrMalformed)
}

// ageAtSending is the stopwatch of another node's request, in milliseconds. It does not run on.
type ageAtSending uint32

func (ms ageAtSending) Milliseconds() int64 { return int64(ms) }

// WriteOf returns the request of a client in m, with its class. It passes mvcc.CheckRequest, whatever the
// number of its operations, and may change something. A large value shares its memory with m.
func WriteOf(m *rangepb.WriteRequest) (*mvcc.Request, error) {
	r := &mvcc.Request{Permit: m.GetPermit()}
	if ms := m.GetAgeMs(); ms > 0 {
		r.Stopwatch = ageAtSending(ms)
	}
	var err error
	switch b := m.GetRequest().(type) {
	case *rangepb.WriteRequest_Put:
		r.Put = &pb.PutRequest{}
		err = wire.UnmarshalOwned(b.Put, r.Put)
	case *rangepb.WriteRequest_DeleteRange:
		r.DeleteRange = &pb.DeleteRangeRequest{}
		err = proto.Unmarshal(b.DeleteRange, r.DeleteRange)
	case *rangepb.WriteRequest_Txn:
		r.Txn = &pb.TxnRequest{}
		err = wire.UnmarshalOwned(b.Txn, r.Txn)
		r.Import = importmark.Of(r.Txn)
		r.Revisions.ReadTxn(r.Txn)
	default:
		return nil, fmt.Errorf("%w: write without content", ErrMalformed)
	}
	if err == nil {
		err = mvcc.CheckRequest(r, mvcc.Limits{MaxTxnOps: math.MaxInt32})
	}
	if err != nil {
		return nil, fmt.Errorf("%w: write: %w", ErrMalformed, err)
	}
	if r.IsReadOnly() {
		return nil, fmt.Errorf("%w: write that only reads", ErrMalformed)
	}
	r.Classify(mvcc.Client{})
	return r, nil
}

// GetOf returns the delegated read in m. It passes mvcc.CheckRequest.
func GetOf(m *rangepb.WriteRequest) (*mvcc.Request, error) {
	r := &mvcc.Request{Permit: m.GetPermit(), Range: &pb.RangeRequest{}}
	err := proto.Unmarshal(m.GetRange(), r.Range)
	r.Revisions.ReadRange(r.Range)
	if err == nil {
		err = mvcc.CheckRequest(r, mvcc.Limits{})
	}
	if err != nil {
		return nil, fmt.Errorf("%w: get: %w", ErrMalformed, err)
	}
	r.Classify(mvcc.Client{})
	return r, nil
}

// AppendAnswer puts the answer of a range's leader into m. The result is finished by it,
// and is not the caller's any more.
func AppendAnswer(m *rangepb.WriteResponse, res *mvcc.Result, a rangepb.WriteAnswer, rangeID uint64) error {
	m.NoEffect = a.NoEffect
	switch {
	case a.NoEffect && a.Err != nil:
		m.Failure = RefusalOf(a.Err)
		return nil
	case a.Err != nil:
		m.Failure = FailureOf(rangeID, a.Err)
		return nil
	}
	m.Revision, m.RevokedKeys = a.Revision, a.RevokedKeys
	if res == nil {
		return nil
	}
	if !a.NoEffect { // otherwise it was read, and is finished
		res.Finish(a.Revision)
	}
	var err error
	m.Result, err = proto.Marshal(res.Response())
	return err
}

// AnswerOf returns the answer of a range's leader to a request. An answer that does not
// fit the request is an error: then the fate of the write is not known.
func AnswerOf(m *rangepb.WriteResponse, r *mvcc.Request) (*mvcc.Result, rangepb.WriteAnswer, error) {
	rev := m.GetRevision()
	if m.GetNoEffect() && rev == 0 || m.GetFailure() != nil {
		return nil, rangepb.WriteAnswer{NoEffect: m.GetNoEffect(), Err: ErrorOf(m.GetFailure())}, nil
	}
	if rev <= 0 {
		return nil, rangepb.WriteAnswer{}, fmt.Errorf("%w: write answered with revision %d", ErrMalformed, rev)
	}
	res := mvcc.AppliedResult(rev, nil, nil, nil)
	if m.GetNoEffect() {
		*res = mvcc.Result{}
	}
	switch {
	case r.Put != nil:
		res.Put = &pb.PutResponse{}
	case r.DeleteRange != nil:
		res.DeleteRange = &pb.DeleteRangeResponse{}
	case r.Range != nil:
		res.Range = &pb.RangeResponse{}
	default:
		res.Txn = &pb.TxnResponse{}
	}
	err := proto.Unmarshal(m.GetResult(), res.Response())
	if header := res.Response().GetHeader(); err == nil && header.GetRevision() != rev {
		err = fmt.Errorf("header of revision %d, answer of %d", header.GetRevision(), rev)
	}
	if err != nil {
		return nil, rangepb.WriteAnswer{}, fmt.Errorf("%w: answer of a write: %w", ErrMalformed, err)
	}
	return res, rangepb.WriteAnswer{Revision: rev, NoEffect: m.GetNoEffect()}, nil
}

// OwnerOf and TxnIDOf turn the owner of a latch into what travels and back.
func OwnerOf(t *placementpb.TxnID) *rangepb.Owner {
	return &rangepb.Owner{
		NodeId: t.GetNodeId(), Session: t.GetSession(), Number: t.GetNumber(),
		NoWait: t.GetNoWait(), System: t.GetSystem(), Age: t.GetAge(), Holds: t.GetHolds(),
	}
}

// TxnIDOf is the inverse of OwnerOf.
func TxnIDOf(o *rangepb.Owner) *placementpb.TxnID {
	return &placementpb.TxnID{
		NodeId: o.GetNodeId(), Session: o.GetSession(), Number: o.GetNumber(),
		NoWait: o.GetNoWait(), System: o.GetSystem(), Age: o.GetAge(), Holds: o.GetHolds(),
	}
}

// LatchSpansOf returns what a latch protects as it travels.
func LatchSpansOf(spans []mvcc.Access) []*rangepb.LatchSpan {
	out := make([]*rangepb.LatchSpan, len(spans))
	for i, s := range spans {
		out[i] = &rangepb.LatchSpan{Span: &rangepb.KeySpan{Start: s.Start, End: s.End}, Write: s.Write}
	}
	return out
}

// AccessesOf is the inverse of LatchSpansOf. No span is empty, but there may be none.
func AccessesOf(spans []*rangepb.LatchSpan) ([]mvcc.Access, error) {
	if len(spans) > MaxLatchSpans {
		return nil, fmt.Errorf("%w: latch of %d spans", ErrMalformed, len(spans))
	}
	out := make([]mvcc.Access, len(spans))
	for i, s := range spans {
		span, err := SpanOf(s.GetSpan())
		if err != nil {
			return nil, err
		}
		out[i] = mvcc.Access{Start: span.Start, End: span.End, Write: s.GetWrite()}
	}
	return out, nil
}

// SpanOf returns a span, which is not empty. Its Start is never nil, and its End is nil
// for the end of the keyspace.
func SpanOf(s *rangepb.KeySpan) (rangepb.Span, error) {
	out := rangepb.Span{Start: s.GetStart(), End: s.GetEnd()}
	if out.Start == nil {
		out.Start = []byte{}
	}
	if len(out.End) == 0 {
		out.End = nil
	}
	if s == nil || out.IsEmpty() {
		return out, fmt.Errorf("%w: empty span", ErrMalformed)
	}
	return out, nil
}

// PieceRefOf returns a piece as it travels.
func PieceRefOf(p *rangepb.Piece) *rangepb.PieceRef {
	return &rangepb.PieceRef{RangeId: p.RangeID, Epoch: p.Epoch, Resolve: p.Resolve, Floor: p.Floor, Span: &rangepb.KeySpan{Start: p.Start, End: p.End}}
}

// PieceOf is the inverse of PieceRefOf.
func PieceOf(p *rangepb.PieceRef) (rangepb.Piece, error) {
	span, err := SpanOf(p.GetSpan())
	if err != nil {
		return rangepb.Piece{}, err
	}
	if p.GetRangeId() == 0 || p.GetResolve() < 0 {
		return rangepb.Piece{}, fmt.Errorf("%w: piece of range %d, resolve %d", ErrMalformed, p.GetRangeId(), p.GetResolve())
	}
	return rangepb.Piece{RangeID: p.GetRangeId(), Epoch: p.GetEpoch(), Start: span.Start, End: span.End, Resolve: p.GetResolve(), Floor: p.GetFloor()}, nil
}

// WindowOf returns what a walk of a hash wants.
func WindowOf(m *rangepb.HashRequest) mvcc.HashWindow {
	return mvcc.HashWindow{
		LiveKnown: m.GetLiveKnown(),
		After:     mvcc.Place{Revision: m.GetAfterRevision(), Sub: m.GetAfterSub()},
		UpTo:      mvcc.Place{Revision: m.GetUpToRevision(), Sub: m.GetUpToSub()},
	}
}

// SetWindow puts what a walk of a hash wants into m.
func SetWindow(m *rangepb.HashRequest, w mvcc.HashWindow) {
	m.LiveKnown = w.LiveKnown
	m.AfterRevision, m.AfterSub = w.After.Revision, w.After.Sub
	m.UpToRevision, m.UpToSub = w.UpTo.Revision, w.UpTo.Sub
}
