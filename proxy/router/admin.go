package router

import (
	"context"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ask makes a request to the sequencer (S), and repeats it while S refuses it for a reason that passes. An
// idempotent one is also repeated when its answer is lost. try gets the number of the attempt, from 1.
// Any other refusal is returned both as the answer and as the error.
func ask[T refusable](r *Router, t *task, idempotent bool, try func(attempt int) (T, error)) (none T, _ error) {
	for attempt := 1; ; attempt++ {
		seen := r.dir.Load()
		answer, err := try(attempt)
		switch {
		case err == nil:
			if err := refusalOf(answer); !errors.As(err, new(retry)) {
				return answer, err
			}
		case t.err() != nil:
			return none, t.err()
		case errors.As(err, new(retry)):
		case rangepb.KindOf(err) != 0: // A range's error comes before S is asked.
			return none, err
		case !idempotent:
			return none, fmt.Errorf("%w (%w)", ErrUnknownFate, err)
		}
		if err := r.backOff(t, seen, attempt); err != nil {
			return none, err
		}
	}
}

// askSequencer is ask for a single call whose caller waits. One that changes something waits for the
// meta log, and is not idempotent.
func askSequencer[T refusable](ctx context.Context, r *Router, isWrite bool, call func(done func(T, error)) (withdraw func())) (T, error) {
	timing := stages.StopwatchFrom(ctx)
	if isWrite {
		timing.Enter(stages.StageReplication)
	} else {
		timing.Enter(stages.StageGrant)
	}
	defer timing.Leave()
	return block(ctx, r, isWrite, func(t *task) (T, error) {
		return ask(r, t, !isWrite, func(int) (T, error) { return await(t, call) })
	})
}

// Compact forgets the revisions below rev (etcd/C1) of a tenant's keys or, with 0, of those outside all
// tenants (R15). It returns the current revision. mvcc.ErrCompacted, mvcc.ErrFutureRev.
func (r *Router) Compact(ctx context.Context, permit, tenant uint64, rev int64) (int64, error) {
	res, err := askSequencer(ctx, r, true, func(done func(*placementpb.CompactResult, error)) func() {
		return r.cfg.Sequencer.Compact(&placementpb.CompactRequest{Permit: permit, Tenant: tenant, Revision: rev}, done)
	})
	if err != nil {
		return 0, err
	}
	r.Saw(res.Revision)
	return res.Revision, nil
}

// StartCompact is Compact for a caller who does not wait, and who may also raise floors. done is called
// once, on any goroutine, unless cancel was called before.
func (r *Router) StartCompact(req *placementpb.CompactRequest, done func(error)) (cancel func()) {
	call := func(done func(*placementpb.CompactResult, error)) func() {
		return r.cfg.Sequencer.Compact(req, done)
	}
	return start(r, r.cfg.Go, func(t *task) (*placementpb.CompactResult, error) {
		return ask(r, t, false, func(int) (*placementpb.CompactResult, error) { return await(t, call) })
	}, func(res *placementpb.CompactResult, err error) {
		if err == nil {
			r.Saw(res.Revision)
		}
		done(err)
	})
}

// ChangeAuth changes authentication as the user, who must have the role root if it is
// on; nil asks for the auth revision. It returns S's answer, or its refusal as a
// *placementpb.AuthError.
func (r *Router) ChangeAuth(ctx context.Context, user string, change *placementpb.AuthChange) (*placementpb.AuthResult, error) {
	res, err := askSequencer(ctx, r, change != nil, func(done func(*placementpb.AuthResult, error)) func() {
		return r.cfg.Sequencer.ChangeAuth(user, change, done)
	})
	switch {
	case err == nil:
		r.Saw(res.Revision)
		return res, nil
	case res.GetRefusal() != 0:
		return nil, &placementpb.AuthError{Refusal: res.Refusal, Message: res.Message}
	}
	return nil, err
}

// PinnedRanges returns the ranges whose start an operator has asked for after the planner had chosen it. A sequencer
// of release 0.9.0 names none.
func (r *Router) PinnedRanges(ctx context.Context) ([]uint64, error) {
	res, err := askSequencer(ctx, r, false, func(done func(*placementpb.PlacementResult, error)) func() {
		return r.cfg.Sequencer.Placement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_LIST_PINS, Permit: placementpb.Unchecked}, done)
	})
	return res.GetPinnedRanges(), err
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
	half, err := r.HalfKeyIn(ctx, permit, d.Span())
	if err == nil && half == nil {
		return nil, fmt.Errorf("%w: %d", ErrTooFewKeys, rangeID)
	}
	return half, err
}

// HalfKeyIn is HalfKey for a span within one range. It returns nil if fewer than two keys live there.
func (r *Router) HalfKeyIn(ctx context.Context, permit uint64, span rangepb.Span) ([]byte, error) {
	var half []byte
	err := r.readAt(ctx, readPlan{
		spans: []mvcc.Access{{Start: span.Start, End: span.End}}, permit: permit, noView: true,
		eval: func(_ Point, _ mvcc.OpenView, pieces []rangepb.Piece) (err error) {
			// If the range was split meanwhile, the first piece is what is left of it.
			half, err = r.cfg.Ranges.HalfKey(pieces[0])
			return err
		},
	})
	if err != nil {
		return nil, err
	}
	return half, nil
}
