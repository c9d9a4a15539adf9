package replica

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// evaluate evaluates free writes on the log plus the queue and asks the sequencer for
// revisions (R4).
//
// A write whose keys have an ungranted version is not evaluated (conflicts, pipeline.go), so every
// version it can read has a revision, and refusing one write takes no
// other along.
func (l *leader) evaluate(round Round) {
	if l.requests.free.len() == 0 || !l.serving || l.reg.phase != regOpen || l.sleep.deactivating || l.transfer.phase >= transferDraining ||
		l.inflightBytes() >= l.limits.MaxInflightBytes || l.widening() || !l.disk.canPropose(round) {
		return
	}
	if !l.hold.throttle.admits() || l.group.Yielding() { // A dropped proposal would lose its revision.
		l.disk.heldBack = l.hold.throttle.stuckAlone()
		return
	}
	view := l.proposals.overlay.Over(l.latest)
	for began := l.work.done; l.requests.free.len() > 0 && l.fault == nil && !l.holdsAll(); {
		if l.work.done-began >= maxTurnBytes {
			round.Again() // ticks and other ranges come first
			break
		}
		q := l.requests.free.pop()
		switch {
		case q.stage != stageWaiting:
		case q.blocker != nil && !q.pipelines(): // the put ahead of it has left; it is freed again later
		case q.epoch() > l.proposals.desc.Epoch:
			l.requests.early = append(l.requests.early, q)
		case !q.within(l.proposals.desc.Span()):
			l.requests.refuse(q, staleEpoch(l.rangeID, l.proposals.desc))
		case q.latch != nil:
			l.settle(q)
		case q.write.Req.Abandoned != nil && q.write.Req.Abandoned.Load():
			l.requests.refuse(q, fmt.Errorf("%w: its client has left", ErrDropped))
		case q.blocker != nil:
			l.requestGrant(q, int64(q.bytes), 1)
		case l.evaluateWrite(view, q):
			l.requestGrant(q, mvcc.EffectsWeight(q.result.Effects), len(q.result.Effects))
		}
	}
	l.grants.ask(func(r *placementpb.GrantRequest) {
		r.RangeId, r.Epoch, r.Term = l.rangeID, l.proposals.desc.Epoch, l.term
		r.FollowersBehind = l.followersBehind()
		l.reg.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: r}})
	})
}

// requestGrant queues a write for its revision. Its effects, so many, weigh so much.
func (l *leader) requestGrant(q *request, weight int64, effects int) {
	l.hold.throttle.charge(weight, effects)
	l.grants.push(q, int(weight))
	l.requests.freeFollowers(q)
}

// evaluateWrite gives a write its effects, or else answers it and returns false.
func (l *leader) evaluateWrite(view mvcc.View, q *request) bool {
	if q.write.Req.Put == nil { // a put reads too little to be worth a reading of the clock
		q.timing().Enter(stages.StageRead)
	}
	allowed := mvcc.Budget{Rows: int64(l.limits.MaxEvaluationRows), Bytes: int64(l.limits.MaxEvaluationBytes), Deletes: int64(l.limits.MaxDeletedKeys), Counts: maxCounts}
	l.budget = allowed
	res, err := mvcc.Evaluate(view, q.write.Req, mvcc.Env{Budget: &l.budget, Progress: l.progress})
	l.work.spent(&allowed, &l.budget)
	switch {
	case errors.Is(err, mvcc.ErrTooWide):
		l.requests.refuse(q, ErrTooWide)
	case shortage.Is(err):
		l.requests.refuse(q, err)
	case err != nil && !slices.ContainsFunc(mvccRefusals, func(refusal error) bool { return errors.Is(err, refusal) }):
		l.requests.refuse(q, ErrFailed)
		l.fail(fmt.Errorf("evaluate: %w", err))
	case err != nil:
		l.requests.finish(q, nil, rangepb.WriteAnswer{NoEffect: true, Err: err})
	case len(res.Effects) == 0:
		l.requests.finish(q, nil, rangepb.WriteAnswer{NoEffect: true})
	default:
		q.result = res
		l.work.expect(mvcc.EffectsWeight(res.Effects))
		mvcc.Compress(res.Effects)
	}
	return q.result != nil
}

// mvccRefusals are the errors with which an evaluation answers a request, as
// opposed to faults.
var mvccRefusals = []error{
	mvcc.ErrEmptyKey, mvcc.ErrInvalidSortOption, mvcc.ErrValueProvided, mvcc.ErrLeaseProvided,
	mvcc.ErrTooManyOps, mvcc.ErrDuplicateKey, mvcc.ErrKeyNotFound, mvcc.ErrLeaseNotFound,
	mvcc.ErrCompacted, mvcc.ErrFutureRev, mvcc.ErrTooLarge,
}
