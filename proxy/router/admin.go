package router

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ask is a request to the sequencer (S) that is repeated while S refuses it for a reason that
// passes. send gets the number of the try, from 1, and a callback for S's answer.
type ask[T refusable] struct {
	r       *Router
	send    func(attempt int, done func(T, error)) (withdraw func())
	call    sequencerCall
	done    func(T, error)
	attempt int
	ended   atomic.Bool
	// idempotent has the request repeated also when its answer is lost.
	idempotent bool
}

type refusable interface {
	GetRefused() bool
	GetReason() placementpb.RefusalReason
}

func (o *ask[T]) start() {
	if o.ended.Load() {
		return
	}
	o.attempt++
	seen := o.r.dir.Load()
	try := o.call.begin()
	withdraw := o.send(o.attempt, func(res T, err error) {
		if err == nil && res.GetRefused() {
			switch res.GetReason() {
			case placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING,
				placementpb.RefusalReason_REFUSAL_REASON_BUSY,
				placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED,
				placementpb.RefusalReason_REFUSAL_REASON_NOT_REGISTERED,
				placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH:
				o.r.retryLater(seen, o.attempt, o.start)
				return
			case placementpb.RefusalReason_REFUSAL_REASON_READ_ONLY:
				if o.ended.CompareAndSwap(false, true) {
					o.done(res, ErrReadOnly)
				}
				return
			}
		}
		if err != nil && !errors.As(err, new(*rangepb.Error)) { // a range's comes before S is asked
			if o.idempotent {
				o.r.retryLater(seen, o.attempt, o.start)
				return
			}
			err = fmt.Errorf("%w (%w)", ErrUnknownFate, err)
		}
		if o.ended.CompareAndSwap(false, true) {
			o.done(res, err)
		}
	})
	o.call.made(try, withdraw)
}

func (o *ask[T]) cancel() {
	o.ended.Store(true)
	o.call.abandon()
}

// Compact forgets the revisions below rev (etcd/C1) and returns the current
// revision. mvcc.ErrCompacted, mvcc.ErrFutureRev.
func (r *Router) Compact(ctx context.Context, permit uint64, rev int64) (int64, error) {
	res, err := waitForSequencer(ctx, r, true, func(done func(*placementpb.CompactResult, error)) func() {
		return r.StartCompact(permit, rev, done)
	})
	if err != nil {
		return 0, err
	}
	return r.CompactOutcome(rev, res)
}

// CompactOutcome turns the answer to StartCompact into the results of Compact.
func (r *Router) CompactOutcome(rev int64, res *placementpb.CompactResult) (int64, error) {
	if res.Refused {
		switch res.Reason {
		case placementpb.RefusalReason_REFUSAL_REASON_COMPACTED:
			return 0, mvcc.ErrCompacted
		case placementpb.RefusalReason_REFUSAL_REASON_FUTURE_REVISION:
			return 0, mvcc.ErrFutureRev
		case placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:
			return 0, ErrStalePermit
		}
		return 0, fmt.Errorf("router: compaction at %d refused: %s", rev, res.Reason)
	}
	r.sawRevision(res.Revision)
	return res.Revision, nil
}

// StartCompact is Compact for callers that do not wait: done is called once, on any
// goroutine, with S's answer as it is, unless cancel was called before.
func (r *Router) StartCompact(permit uint64, rev int64, done func(*placementpb.CompactResult, error)) (cancel func()) {
	o := &ask[*placementpb.CompactResult]{r: r, done: done,
		send: func(_ int, f func(*placementpb.CompactResult, error)) func() {
			return r.cfg.Sequencer.Compact(permit, rev, f)
		}}
	o.start()
	return o.cancel
}

// ChangeAuth changes authentication as the user, who must have the role root if it is
// on; nil asks for the auth revision. It returns S's answer, or its refusal as a
// *placementpb.AuthError.
func (r *Router) ChangeAuth(ctx context.Context, user string, change *placementpb.AuthChange) (*placementpb.AuthResult, error) {
	res, err := waitForSequencer(ctx, r, change != nil, func(done func(*placementpb.AuthResult, error)) func() {
		o := &ask[*placementpb.AuthResult]{r: r, done: done, idempotent: change == nil,
			send: func(_ int, f func(*placementpb.AuthResult, error)) func() {
				return r.cfg.Sequencer.ChangeAuth(user, change, f)
			}}
		o.start()
		return o.cancel
	})
	switch {
	case err != nil:
		return nil, err
	case !res.Refused:
		r.sawRevision(res.Revision)
		return res, nil
	case res.Refusal != 0:
		return nil, &placementpb.AuthError{Refusal: res.Refusal, Message: res.Message}
	}
	return nil, fmt.Errorf("router: change of authentication refused: %s", res.Reason)
}

// Errors of HalfKey.
var (
	// ErrUnknownRange: no range has the id.
	ErrUnknownRange = errors.New("router: unknown range")
	// ErrTooFewKeys: a range of fewer than two live keys has no half.
	ErrTooFewKeys = errors.New("router: range has fewer than two keys")
)

// HalfKey returns a key at which a range is halved by size, about exactly if it is
// small, and the shortest that does so there; live keys are on both sides of it. What
// it costs does not depend on the size of the range. The caller owns the key.
// ErrUnknownRange, ErrTooFewKeys, and the errors of a read.
func (r *Router) HalfKey(ctx context.Context, permit, rangeID uint64) ([]byte, error) {
	dir := r.dir.Load()
	if dir == nil {
		return nil, ErrUnknownRange
	}
	d := dir.ByID(rangeID)
	if d == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownRange, rangeID)
	}
	whole := d.Span()
	var half []byte
	err := r.readAt(ctx, readPlan{
		spans: []mvcc.Access{{Start: whole.Start, End: whole.End}}, permit: permit, noView: true,
		eval: func(_ Point, _ mvcc.OpenView, pieces []rangepb.Piece) (err error) {
			// If the range was split meanwhile, the first piece is what is left of it.
			half, err = r.cfg.Ranges.HalfKey(pieces[0])
			return err
		},
	})
	if err != nil {
		return nil, err
	}
	if half == nil {
		return nil, fmt.Errorf("%w: %d", ErrTooFewKeys, rangeID)
	}
	return half, nil
}

// LocalCompacted is the cluster's compacted revision as of the newest cut, or -1 if there is none.
func (r *Router) LocalCompacted() int64 {
	if r.cfg.Frontier == nil {
		return -1
	}
	_, compacted := r.cfg.Frontier.Revision()
	return compactedOf(compacted)
}
