package router

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Errors of the router. proxy/errors.go maps them to etcd's.
var (
	// ErrTimeout: the request timeout passed. A write may have been applied.
	ErrTimeout = errors.New("router: request timed out")
	// ErrCanceled: the client left a write.
	ErrCanceled = errors.New("router: request canceled by the client")
	// ErrTooManyRequests: MaxHeldBytes are held, MaxPendingSpans are pending, or
	// the queue of a range is full, here or at its leader.
	ErrTooManyRequests = errors.New("router: too many requests")
	// ErrStopped: the router was stopped.
	ErrStopped = errors.New("router: stopped")
	// ErrUnknownFate: contact was lost after the write was sent; it may have
	// been applied.
	ErrUnknownFate = errors.New("router: fate of the request is unknown")
	// ErrStalePermit: authentication has changed since the request was allowed (R9).
	// Nothing was applied; it is to be checked anew.
	ErrStalePermit = errors.New("router: authentication changed since the request was allowed")
	// ErrNoSpace: a store is low on space.
	ErrNoSpace = errors.New("router: no space")
	// ErrBoundaryExists: the key is the start of a range already.
	ErrBoundaryExists = errors.New("router: key is a boundary already")
	// ErrReadOnly: the cluster follows another one, or is fenced (R14). Nothing was applied.
	ErrReadOnly = errors.New("router: the cluster is read-only")
	// ErrLeaseExists: the id of the lease to grant is in use (etcd/L1).
	ErrLeaseExists = errors.New("router: lease exists already")
	// ErrTooManyLeases: the user has as many leases as the limit allows.
	ErrTooManyLeases = fmt.Errorf("%w: the user's limit on leases is reached", ErrTooManyRequests)
	// ErrForeignLease: the id of the lease to grant is not the user's to choose (R15).
	ErrForeignLease = errors.New("router: the lease id belongs to another tenant")
)

// The limits that an ErrTooManyRequests may also wrap.
var (
	// ErrNoRoom: other responses hold the memory that this one needs.
	ErrNoRoom = errors.New("router: other responses have the memory")
	// ErrWritesHeld: Config.MaxHeldBytes is reached.
	ErrWritesHeld = errors.New("router: the ranges hold too many writes")
	// ErrManySpans: Config.MaxPendingSpans is reached.
	ErrManySpans = errors.New("router: too many large deletions are still being written out")
)

// refusal is the sequencer's answer that it has done nothing.
type refusal placementpb.RefusalReason

// refusalErrors are the errors that clients get for refusals.
var refusalErrors = map[placementpb.RefusalReason]error{
	placementpb.RefusalReason_REFUSAL_REASON_READ_ONLY:       ErrReadOnly,
	placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:    ErrStalePermit,
	placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE:        ErrNoSpace,
	placementpb.RefusalReason_REFUSAL_REASON_COMPACTED:       mvcc.ErrCompacted,
	placementpb.RefusalReason_REFUSAL_REASON_FUTURE_REVISION: mvcc.ErrFutureRev,
	placementpb.RefusalReason_REFUSAL_REASON_BOUNDARY_EXISTS: ErrBoundaryExists,
	placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND: mvcc.ErrLeaseNotFound,
	placementpb.RefusalReason_REFUSAL_REASON_LEASE_EXISTS:    ErrLeaseExists,
	placementpb.RefusalReason_REFUSAL_REASON_TOO_MANY_LEASES: ErrTooManyLeases,
	placementpb.RefusalReason_REFUSAL_REASON_FOREIGN_LEASE:   ErrForeignLease,
}

func (e refusal) Error() string {
	return "router: refused by the sequencer: " + placementpb.RefusalReason(e).String()
}

// refusable is an answer of the sequencer.
type refusable interface {
	GetRefused() bool
	GetReason() placementpb.RefusalReason
}

// refusalOf returns nil unless the sequencer has refused. The error is a retry if another attempt may succeed.
func refusalOf(answer refusable) error {
	if !answer.GetRefused() {
		return nil
	}
	reason := answer.GetReason()
	switch reason {
	case placementpb.RefusalReason_REFUSAL_REASON_NOT_REGISTERED,
		placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH,
		placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_RANGE,
		placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING,
		placementpb.RefusalReason_REFUSAL_REASON_ABORTED,
		placementpb.RefusalReason_REFUSAL_REASON_BUSY,
		placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED:
		return retry{refusal(reason)}
	}
	if err := refusalErrors[reason]; err != nil {
		return err
	}
	return refusal(reason)
}

// retry is the error of an attempt that has provably applied nothing, for a reason that passes. No other
// attempt of a write is repeated.
type retry struct{ cause error }

func (e retry) Error() string { return fmt.Sprint("router: try again: ", e.cause) }
func (e retry) Unwrap() error { return e.cause }

// passes reports whether err proves that nothing was applied and may be gone at
// the next try.
func passes(err error) bool {
	switch rangepb.KindOf(err) {
	case rangepb.Stale, rangepb.NotLeader, rangepb.Dropped, rangepb.Unresolved, rangepb.Damaged:
		return true
	}
	return false
}

// isSentBack reports whether err says that a range is not the one named: a split
// came before the request.
func isSentBack(err error) bool {
	return rangepb.KindOf(err) == rangepb.Stale || errors.Is(err, refusal(placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH))
}

// isEvaluationError reports whether err is what mvcc.Evaluate says of a state.
func isEvaluationError(err error) bool {
	return errors.Is(err, mvcc.ErrKeyNotFound) || errors.Is(err, mvcc.ErrLeaseNotFound) ||
		errors.Is(err, mvcc.ErrCompacted) || errors.Is(err, mvcc.ErrFutureRev) || errors.Is(err, mvcc.ErrTooLarge)
}

// rangeErrors are the router's errors as ranges give them, and as they cross to the sender of a delegated request.
var rangeErrors = []struct {
	err  error
	kind rangepb.ErrorKind
}{
	{ErrUnknownFate, rangepb.Unknown}, {ErrStalePermit, rangepb.StalePermit}, {ErrNoSpace, rangepb.NoSpace},
	{ErrTooManyRequests, rangepb.Busy}, {mvcc.ErrTooWide, rangepb.TooWide}, {ErrReadOnly, rangepb.ReadOnly},
}

// clientError turns an error of a range that ends a write into the router's.
func clientError(err error) error {
	if rangepb.KindOf(err) == rangepb.Stopped {
		return fmt.Errorf("%w (%w)", ErrStopped, err)
	}
	for _, e := range rangeErrors {
		if rangepb.KindOf(err) == e.kind {
			return fmt.Errorf("%w (%w)", e.err, err)
		}
	}
	return err
}
