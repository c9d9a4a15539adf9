package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// atReplicas asks the nodes with a replica of a range, each for at most timeout, until one
// gives an answer that accept takes from out. A range that was split is stale for all of them. If none answers, the
// next read awaits the range again, which tells the router whether it is unavailable.
func (r *Ranges) atReplicas(ctx context.Context, rangeID uint64, timeout time.Duration, method string, in proto.Message, out readAnswer, accept func(node uint64) error) error {
	s := r.searchReplicas(rangeID)
	for node := s.next(); node != 0; node = s.next() {
		err := r.invoke(ctx, node, rangeID, timeout, method, in, out)
		if err == nil {
			err = accept(node)
		}
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return failed(rangepb.Unresolved, rangeID, ctx.Err())
		}
		s.refused(err)
	}
	err := s.err()
	if isKind(err, rangepb.Unresolved) {
		r.mu.Lock()
		r.knownLocked(rangeID).epoch = 0
		r.mu.Unlock()
	}
	return err
}

// another reports whether another replica may answer where one did not.
func another(err error) bool {
	if kind := rangepb.KindOf(err); kind != 0 {
		return kind != rangepb.Stale || hasNoData(err)
	}
	// What was forgotten at one replica need not be at another, but the sequencer (S) has said so then.
	return isStatus(err) && status.Code(err) != codes.InvalidArgument
}

// isStatus reports whether err is one of gRPC: contact was lost, or the message was not
// taken.
func isStatus(err error) bool {
	_, ok := status.FromError(err)
	return ok
}

// read asks for a piece once. maxBytes bounds the answer as Config.ChunkBytes does.
func (r *Ranges) read(ctx context.Context, piece *rangepb.Piece, rev int64, maxBytes uint32, ops ...*rangepb.ReadOp) (*rangepb.ReadResponse, error) {
	m := &rangepb.ReadRequest{ClusterId: r.cfg.ClusterID, Piece: rangewire.PieceRefOf(piece), Ops: ops, MaxBytes: maxBytes}
	if rev != newest {
		m.Revision = rev
	}
	out := &rangepb.ReadResponse{}
	err := r.atReplicas(ctx, piece.RangeID, r.cfg.ReadTimeout, rangepb.Ranges_Read_FullMethodName, m, out, func(node uint64) error {
		if len(out.Results) == 0 || len(out.Results) > len(ops) {
			return fmt.Errorf("%w: %d results of %d operations", rangewire.ErrMalformed, len(out.Results), len(ops))
		}
		r.learnResolved(piece.RangeID, node, piece.Epoch, max(out.GetResolved(), piece.Resolve))
		return nil
	})
	if errors.Is(err, rangewire.ErrMalformed) {
		err = failed(rangepb.Unresolved, piece.RangeID, err)
	}
	return out, err
}

// newest as a revision means what the replicas have applied: router.Newest.
const newest = 1<<63 - 1

// HashVersions gives h the versions of the pieces.
func (r *Ranges) HashVersions(rev, compacted int64, pieces []rangepb.Piece, h *mvcc.Hasher) error {
	if r.elsewhere.Load() == 0 {
		return r.cfg.Local.HashVersions(rev, compacted, pieces, h)
	}
	var here, there []rangepb.Piece
	for _, p := range pieces {
		if r.IsHere(p.RangeID) {
			here = append(here, p)
			continue
		}
		if p.Resolve == 0 { // a serializable read: see View
			p.Resolve = min(rev, r.watch.Taken(p.Span()))
		}
		there = append(there, p)
	}
	var mu sync.Mutex
	err := r.parallel(len(there), hashReads, func(i int) error { return r.hashPiece(rev, compacted, there[i], h, &mu) })
	if err != nil || len(here) == 0 {
		return err
	}
	return r.cfg.Local.HashVersions(rev, compacted, here, h)
}

// hashReads are in flight at once. Each holds up to a few megabytes of entries.
const hashReads = 16

// hashPiece gives h the versions of a remote piece. Several pieces share h under mu. Its window only narrows
// during a walk, so an answer to an older window has all that is needed.
func (r *Ranges) hashPiece(rev, compacted int64, p rangepb.Piece, h *mvcc.Hasher, mu *sync.Mutex) (err error) {
	for {
		m := &rangepb.HashRequest{ClusterId: r.cfg.ClusterID, Piece: rangewire.PieceRefOf(&p), Revision: rev, Compacted: compacted}
		mu.Lock()
		if h.Pause != nil {
			err = h.Pause()
		}
		rangewire.SetWindow(m, h.Window())
		mu.Unlock()
		if err != nil {
			return err
		}
		out := &rangepb.HashResponse{}
		var entries []mvcc.HashEntry
		err = r.atReplicas(r.ctx, p.RangeID, 10*r.cfg.ReadTimeout, rangepb.Ranges_Hash_FullMethodName, m, out, func(uint64) error {
			entries = entries[:0]
			if err := rangewire.DecodeHashEntries(out.GetEntries(), func(e mvcc.HashEntry) { entries = append(entries, e) }); err != nil {
				return failed(rangepb.Unresolved, p.RangeID, err)
			}
			if next := out.GetNext(); len(next) > 0 && (bytes.Compare(next, p.Start) <= 0 || !p.Span().Contains(next)) {
				return failed(rangepb.Unresolved, p.RangeID, fmt.Errorf("%w: hash goes on at %q", rangewire.ErrMalformed, next))
			}
			return nil
		})
		if err != nil {
			return err
		}
		mu.Lock()
		for _, e := range entries {
			h.Add(e)
		}
		mu.Unlock()
		if len(out.GetNext()) == 0 {
			return nil
		}
		p.Start = out.GetNext()
	}
}

// HalfKey halves a piece by size.
func (r *Ranges) HalfKey(p rangepb.Piece) ([]byte, error) {
	if r.IsHere(p.RangeID) {
		return r.cfg.Local.HalfKey(p)
	}
	m, out := &rangepb.HalfKeyRequest{ClusterId: r.cfg.ClusterID, Piece: rangewire.PieceRefOf(&p)}, &rangepb.HalfKeyResponse{}
	err := r.atReplicas(r.ctx, p.RangeID, 10*r.cfg.ReadTimeout, rangepb.Ranges_HalfKey_FullMethodName, m, out, func(uint64) error { return nil })
	if err != nil || len(out.Key) == 0 {
		return nil, err
	}
	return out.Key, nil
}

// LeaseKeys returns keys of the piece that are attached to a lease.
func (r *Ranges) LeaseKeys(lease int64, p rangepb.Piece, limit int) (keys [][]byte, next []byte, err error) {
	if r.IsHere(p.RangeID) {
		return r.cfg.Local.LeaseKeys(lease, p, limit)
	}
	m := &rangepb.LeaseKeysRequest{ClusterId: r.cfg.ClusterID, Piece: rangewire.PieceRefOf(&p), Lease: lease, Limit: uint32(max(limit, 0))}
	out := &rangepb.LeaseKeysResponse{}
	err = r.atReplicas(r.ctx, p.RangeID, r.cfg.ReadTimeout, rangepb.Ranges_LeaseKeys_FullMethodName, m, out, func(uint64) error {
		if next = out.GetNext(); len(next) > 0 && bytes.Compare(next, p.Start) <= 0 {
			return failed(rangepb.Unresolved, p.RangeID, fmt.Errorf("%w: keys of a lease go on at %q", rangewire.ErrMalformed, next))
		}
		keys = out.GetKeys()
		return nil
	})
	return keys, next, err
}
