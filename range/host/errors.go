package host

import (
	"context"
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/store"
)

// IsDamage reports whether err says that what is on the disk is not what was
// written, be it the engine's own data or a replica's.
func IsDamage(err error) bool {
	return engine.IsDamage(err) || errors.Is(err, replica.ErrCorrupt)
}

// viewError maps an error of a read. It passes nil, mvcc's own errors, and that the client has
// left, as they are.
func (h *Host) viewError(pieces []rangepb.Piece, err error) error {
	if err == nil || errors.Is(err, mvcc.ErrCompacted) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	var id uint64
	if len(pieces) > 0 {
		id = pieces[0].RangeID
	}
	if errors.Is(err, replica.ErrFailed) {
		if i := slices.IndexFunc(pieces, func(p rangepb.Piece) bool { return h.Damaged.Has(p.RangeID) }); i >= 0 {
			id = pieces[i].RangeID
		}
	}
	return h.errorOf(id, err)
}

// errorOf is ErrorOf for who can ask other nodes: it says Damaged of a replica that is
// damaged, if they have one. It passes nil.
func (h *Host) errorOf(rangeID uint64, err error) error {
	if err == nil {
		return nil
	}
	out := ErrorOf(rangeID, err)
	var re *rangepb.Error
	if errors.As(out, &re) && re.Kind == rangepb.Corrupt && h.cfg.Elsewhere(rangeID) {
		return &rangepb.Error{Kind: rangepb.Damaged, RangeID: rangeID, Err: err}
	}
	return out
}

// ErrorOf turns an error of the replica, the store or the engine into what the caller of
// the range is told: a *rangepb.Error, or mvcc.ErrLeaseNotFound. err is not nil. rangeID
// is 0 if no single range is meant.
func ErrorOf(rangeID uint64, err error) error {
	out := &rangepb.Error{Kind: rangepb.Unknown, RangeID: rangeID, Err: err}
	switch {
	case errors.As(err, &out):
	case errors.Is(err, replica.ErrLeaseNotFound):
		return mvcc.ErrLeaseNotFound
	case errors.Is(err, replica.ErrUnknownFate) && (shortage.Is(err) || errors.Is(err, replica.ErrFailed)):
		out.Kind = rangepb.Unknown
	case shortage.LacksSpace(err):
		out.Kind = rangepb.NoSpace
	case shortage.Is(err):
		out.Kind = rangepb.Shortage
	case errors.Is(err, replica.ErrFailed), errors.Is(err, store.ErrNotServed):
		out.Kind = rangepb.Corrupt
	case errors.Is(err, store.ErrStopped):
		out.Kind = rangepb.Stopped
	case errors.Is(err, replica.ErrUnknownFate):
		out.Kind = rangepb.Unknown
	case errors.Is(err, store.ErrNoSpace), errors.Is(err, replica.ErrNoSpace):
		out.Kind = rangepb.NoSpace
	case errors.Is(err, replica.ErrTooWide):
		out.Kind = rangepb.TooWide
	case errors.Is(err, replica.ErrStalePermit):
		out.Kind = rangepb.StalePermit
	case errors.Is(err, replica.ErrReadOnly):
		out.Kind = rangepb.ReadOnly
	case errors.Is(err, replica.ErrTooManyRequests):
		out.Kind = rangepb.Busy
	case errors.Is(err, replica.ErrNotResolved), errors.Is(err, mvcc.ErrPending), errors.Is(err, mvcc.ErrReplaced),
		errors.Is(err, replica.ErrAwaitExpired), errors.Is(err, mvcc.ErrReindexing):
		out.Kind = rangepb.Unresolved
	case errors.Is(err, replica.ErrNoReplica):
		out.Kind = rangepb.Stale
	case replica.NotApplied(err):
		out.Kind = rangepb.Dropped
	}
	return out
}
