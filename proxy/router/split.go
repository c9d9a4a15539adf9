package router

import (
	"bytes"
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A split voids the latches of its range, so it waits for those that are held:
// else a transaction over many ranges, which are split all the time, would be
// refused by the sequencer (S) again and again.
const (
	// splitPatience is how long a split waits for the latches that are held. Writes to
	// the range wait behind the split as long as the split waits for latches.
	splitPatience = time.Second
	// maxLatchedSplits is the number of tries in which a split waits for latches;
	// one more is made at once. It is more than the range was split meanwhile.
	maxLatchedSplits = 8
	// maxCutPauses take about a second, for which a split that is decided waits for its cut.
	maxCutPauses = 16
)

// Split splits the range that holds key at key (R11) and returns both halves
// once it is decided. It waits up to about a second more for this node's directory to have it.
// ErrBoundaryExists. No error holds the key, which may be long.
func (r *Router) Split(ctx context.Context, permit uint64, key []byte) (left, right *rangepb.RangeDescriptor, err error) {
	if ctx.Err() == nil {
		r.cfg.Ranges.PrepareSplit(key)
	}
	timing := stages.StopwatchFrom(ctx)
	timing.Enter(stages.StageReplication)
	defer timing.Leave()
	res, err := block(ctx, r, true, func(t *task) (*placementpb.SplitResult, error) {
		res, err := r.split(t, key, func(key []byte, done func(*placementpb.SplitResult, error)) func() {
			return r.cfg.Sequencer.Split(permit, key, done)
		})
		// The epoch of the range that holds a key only grows. The split stands even if its cut does not come.
		for attempt := 1; err == nil && attempt <= maxCutPauses; attempt++ {
			if dir := r.dir.Load(); dir != nil && dir.Lookup(key).Epoch >= res.Right.Epoch || r.backOff(t, dir, attempt) != nil {
				break
			}
		}
		return res, err
	})
	if err != nil {
		return nil, nil, err
	}
	return res.Left, res.Right, nil
}

// SplitRequester sends one request for a split to the sequencer, as Sequencer.Split does.
type SplitRequester func(key []byte, done func(*placementpb.SplitResult, error)) (withdraw func())

// StartSplit is Split for a caller who does not wait, and makes its own requests to the sequencer. done is
// called once, on any goroutine, unless cancel was called before. With the error of a refusal it also gets the answer.
func (r *Router) StartSplit(request SplitRequester, key []byte, done func(*placementpb.SplitResult, error)) (cancel func()) {
	r.cfg.Ranges.PrepareSplit(key)
	return start(r, r.cfg.Go, func(t *task) (*placementpb.SplitResult, error) { return r.split(t, key, request) }, done)
}

// split asks S until it has split the range, or refused for good. In each try it holds a latch on
// the whole range if it can get one. The owner of that never commits, so the latch only orders the split among
// transactions: whatever becomes of it, the split is right (R11).
func (r *Router) split(t *task, key []byte, request SplitRequester) (*placementpb.SplitResult, error) {
	return ask(r, t, false, func(attempt int) (*placementpb.SplitResult, error) {
		unlatch := func() {}
		// S will refuse the start of a range as a boundary, unless it was merged away.
		if dir := r.dir.Load(); dir != nil && attempt <= maxLatchedSplits && !bytes.Equal(dir.Lookup(key).Start, key) {
			d, owner := dir.Lookup(key), r.cfg.Sequencer.NewOwner()
			switch err := r.latchForSplit(t, d, owner); {
			case err == nil:
				unlatch = func() { r.cfg.Ranges.Unlatch(d.RangeId, owner) }
			case rangepb.KindOf(err) == rangepb.Stale: // The range was split meanwhile.
				return nil, retry{err}
			case rangepb.KindOf(err) == rangepb.Corrupt, rangepb.KindOf(err) == rangepb.Shortage:
				return nil, err // The replica could not apply the split, or not now, and S does not know that.
			}
			// After any other error it goes on without the latch, and a transaction that holds one begins again.
		}
		sent := false
		res, err := await(t, func(done func(*placementpb.SplitResult, error)) func() {
			sent = true
			return request(key, func(res *placementpb.SplitResult, err error) {
				// When S has decided the split, the entry is on its way to the leader, which ends
				// the latch when it applies it. Released now, the latch would let another of the
				// old epoch pass before the split.
				if err != nil || res.GetRefused() {
					unlatch()
				}
				done(res, err)
			})
		})
		if !sent {
			unlatch()
		}
		return res, err
	})
}

// latchForSplit waits for the requests that earlier splits have sent back from a range (turns.go). Then it takes
// a latch on the whole range, which stands behind the latches that are held and before those to come. It gives
// up after splitPatience. After an error it holds no latch.
func (r *Router) latchForSplit(t *task, d *rangepb.RangeDescriptor, owner *placementpb.TxnID) error {
	return r.within(t, splitPatience, errSilent, func() error {
		passed := &inbox[struct{}]{t: t}
		// What the split that made the range has sent back is known once the replica has applied that split.
		r.cfg.Ranges.Await(d.RangeId, d.Epoch, 0, func(error) { r.turns.after(d, func() { passed.put(struct{}{}) }) })
		if _, err := passed.only(); err != nil {
			return err
		}
		answer := &inbox[error]{t: t}
		whole := d.Span()
		r.cfg.Ranges.Latch(d.RangeId, d.Epoch, owner, []mvcc.Access{{Start: whole.Start, End: whole.End, Write: true}}, func(l rangepb.LatchAnswer) {
			if !answer.put(l.Err) && l.Err == nil { // The split has given up.
				r.cfg.Ranges.Unlatch(d.RangeId, owner)
			}
		})
		refused, err := answer.only()
		if err != nil {
			r.cfg.Ranges.Unlatch(d.RangeId, owner)
			return err
		}
		return refused
	})
}
