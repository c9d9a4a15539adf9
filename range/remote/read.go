package remote

import (
	"cmp"
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// Read reads a piece in one view of the engine, under the checks of R5. They are made
// before the view is opened, where they refuse most of what has to be refused, and again
// when it is pinned: then they hold in it, whatever becomes of the replica meanwhile. That
// the revision is not forgotten the view finds itself.
func (s *Server) Read(ctx context.Context, m *rangepb.ReadRequest) (*rangepb.ReadResponse, error) {
	return readPiece(ctx, s, m, func(piece rangepb.Piece) (*rangepb.ReadResponse, error) {
		if err := checkOps(m, piece); err != nil {
			return nil, err
		}
		results, err := s.read(ctx, m, []rangepb.Piece{piece})
		if err != nil {
			return &rangepb.ReadResponse{Failure: rangewire.FailureOf(piece.RangeID, err)}, nil
		}
		resolved, _ := s.cfg.Ranges.Resolved(piece.RangeID)
		return &rangepb.ReadResponse{Results: results, Resolved: resolved}, nil
	})
}

// read carries out as many of the operations as fit in a response, and at least one.
func (s *Server) read(ctx context.Context, m *rangepb.ReadRequest, pieces []rangepb.Piece) (results []*rangepb.ReadResult, _ error) {
	view, err := s.cfg.Ranges.View(cmp.Or(m.GetRevision(), newest), pieces)
	if err != nil {
		return nil, err
	}
	defer view.Close() //nolint:errcheck // nothing was written, and what was read is checked by itself
	r := reading{ctx: ctx, view: view, room: atMost(maxChunkBytes, m.GetMaxBytes())}
	for _, op := range m.GetOps() {
		res, err := r.do(op)
		if err != nil {
			return nil, err
		}
		results = append(results, res)
		if r.room <= 0 || res.GetMore() && (op.GetLimit() == 0 || res.GetCount() < op.GetLimit()) {
			break // it is full
		}
	}
	return results, s.cfg.Ranges.Check(pieces)
}

// newest as a revision means what the replica has applied.
const newest = 1<<63 - 1

// checkOps refuses a read whose operations are malformed, or leave its piece.
func checkOps(m *rangepb.ReadRequest, piece rangepb.Piece) error {
	ops := m.GetOps()
	if len(ops) == 0 || len(ops) > rangewire.MaxReadOps {
		return status.Errorf(codes.InvalidArgument, "read of %d operations", len(ops))
	}
	if m.GetRevision() < 0 {
		return status.Errorf(codes.InvalidArgument, "read at revision %d", m.GetRevision())
	}
	for _, op := range ops {
		span, err := rangewire.SpanOf(op.GetSpan())
		if err != nil {
			return malformed(err)
		}
		if !piece.Span().Covers(span) || op.GetLimit() < 0 {
			return status.Errorf(codes.InvalidArgument, "read of %v, limit %d, in a piece of %v", span, op.GetLimit(), piece.Span())
		}
	}
	return nil
}

// reading carries out the operations of one read.
type reading struct {
	ctx  context.Context
	view mvcc.View
	// room is how many bytes of rows the response may still have.
	room int
	// rows since the caller was looked after.
	rows int
}

// rowsWithoutLook take some tens of microseconds.
const rowsWithoutLook = 256

// do carries out one count, point read or scan.
func (r *reading) do(op *rangepb.ReadOp) (*rangepb.ReadResult, error) {
	span, err := rangewire.SpanOf(op.GetSpan())
	if err != nil {
		return nil, err
	}
	res := &rangepb.ReadResult{Descending: op.GetDescending()}
	if op.GetCount() {
		res.Count, err = r.view.Count(span.Start, span.End)
		return res, err
	}
	if mvcc.IsOneKey(span.Start, span.End) {
		kv, err := r.view.Get(span.Start)
		if kv != nil {
			r.add(res, kv, op.GetKeysOnly())
		}
		return res, err
	}
	opt := mvcc.ScanOptions{KeysOnly: op.GetKeysOnly(), Limit: op.GetLimit(), Plain: op.GetPlain(), Descending: op.GetDescending()}
	if opt.Select, err = rangewire.SelectionOf(op); err != nil {
		return nil, err
	}
	if opt.Select != nil {
		return res, r.scanSelected(res, span, opt)
	}
	err = r.view.Scan(span.Start, span.End, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		if err := r.step(); err != nil {
			return false, err
		}
		if res.Count > 0 && r.room <= 0 || op.GetLimit() > 0 && res.Count == op.GetLimit() {
			res.More = true
			return false, nil
		}
		r.add(res, kv, op.GetKeysOnly())
		return true, nil
	})
	return res, err
}

// scannedRowBytes is about what a packed row has beside its key and value.
const scannedRowBytes = 16

// scanSelected returns the rows that a selection needs. Omitted rows use up the room too, so that
// a read takes no longer than one that returns them all.
func (r *reading) scanSelected(res *rangepb.ReadResult, span rangepb.Span, opt mvcc.ScanOptions) error {
	sieve := mvcc.NewSieve(opt.Select)
	full := false
	err := r.view.Scan(span.Start, span.End, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		if full {
			res.More = true
			return false, nil
		}
		size := len(kv.Key) + len(kv.Value)
		res.OmittedRows++
		res.OmittedBytes += int64(size)
		r.room -= size + scannedRowBytes
		more := sieve.Add(kv)
		full = !more || r.room <= 0 || opt.Limit > 0 && int64(sieve.Len()) == opt.Limit
		return true, r.step()
	})
	for _, kv := range sieve.Rows() {
		res.Rows = rangewire.AppendRow(res.Rows, kv, opt.KeysOnly)
		res.Count++
		res.OmittedRows--
		res.OmittedBytes -= int64(len(kv.Key) + len(kv.Value))
	}
	return err
}

// step counts a scanned row, and now and then returns the error of a caller that has left.
func (r *reading) step() error {
	r.rows++
	if r.rows%rowsWithoutLook != 0 {
		return nil
	}
	return r.ctx.Err()
}

func (r *reading) add(res *rangepb.ReadResult, kv *mvccpb.KeyValue, keysOnly bool) {
	before := len(res.Rows)
	res.Rows = rangewire.AppendRow(res.Rows, kv, keysOnly)
	r.room -= len(res.Rows) - before
	res.Count++
}
