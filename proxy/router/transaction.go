package router

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// transaction is one attempt of a write that this node coordinates (R7). It keeps these rules:
//
//   - Until the commit is sent, it gives back its latches on every path, also those that arrive after
//     the caller has left. Only the coordinator sends the commit, so nobody can decide any more.
//   - A commit that was sent ends with what the sequencer says. While that is silent nothing is given
//     back, because it may have decided. The transaction then only asks it to abort, and the leaders
//     of the participants do the same on their own.
//   - A result exists only when the transaction is decided.
type transaction struct {
	*write
	// owner holds the latches. No other attempt has it.
	owner *placementpb.TxnID
	// revoke is set if the transaction ends leases.
	revoke *revoke

	// parts are the ranges in key order. pieces and latches have an element for each.
	parts   []participant
	pieces  []rangepb.Piece
	latches []latchState
	answers inbox[latchAnswer]
	// unanswered counts the latch requests for which the write is held, and one more while others may follow.
	unanswered atomic.Int32
	// unavailable is set when a range whose latch it waits for has an outage.
	unavailable atomic.Bool
}

// errNoEffect ends a transaction whose evaluation has changed nothing, or has failed. Nothing was applied.
var errNoEffect = errors.New("router: the transaction changes nothing")

// evaluation returns the effects of a transaction on the latched state: those of each step, which gets
// a revision of its own. Only the end of leases has several steps.
type evaluation func(mvcc.View) (steps [][]mvcc.Effect, err error)

func (o *write) newTransaction(owner *placementpb.TxnID) *transaction {
	x := &transaction{write: o, owner: owner, answers: inbox[latchAnswer]{t: o.t}}
	x.parts = o.dir.cut(o.spans)
	x.pieces, x.latches = piecesOf(x.parts), make([]latchState, len(x.parts))
	return x
}

// run latches, evaluates and commits. It returns the revision of the commit.
func (x *transaction) run(evaluate evaluation) (revision int64, err error) {
	x.req.Stages.Enter(stages.StageQueue)
	if err := x.calledOff(); err != nil {
		return 0, err
	}
	x.r.counters.add(&x.r.counters.Transactions, 1)
	commit, spans, err := x.prepare(evaluate)
	if err != nil {
		x.unlatch()
	} else {
		revision, err = x.commit(commit, spans)
	}
	if errors.As(err, new(retry)) && !errors.Is(err, ErrManySpans) {
		x.r.counters.add(&x.r.counters.TransactionRetries, 1)
	}
	return revision, err
}

// calledOff returns why the transaction must not go on to its commit, or nil. It has no effect then.
func (x *transaction) calledOff() error {
	switch {
	case x.late.Load():
		return errNoTimeLeft
	case x.recalled != nil && x.recalled():
		return &rangepb.Error{Kind: rangepb.Dropped}
	case x.unavailable.Load():
		return retry{&rangepb.Error{Kind: rangepb.Dropped}}
	}
	return nil
}

// prepare takes the latches and returns the commit. So many deletions of spans then count as under way.
func (x *transaction) prepare(evaluate evaluation) (_ *placementpb.TxnCommit, spans int64, _ error) {
	err := x.t.unless(x.calledOff, func() error {
		if err := x.latchAll(); err != nil {
			return err
		}
		return x.t.offload()
	})
	if err != nil {
		return nil, 0, err
	}
	x.req.Stages.Enter(stages.StageRead)
	steps, err := x.effects(evaluate)
	if err == nil {
		spans, err = x.takeSpans(steps)
	}
	switch {
	case err != nil && (passes(err) || x.revoke != nil || errors.Is(err, ErrManySpans) || errors.Is(err, errAskAgain)):
		return nil, 0, retry{err}
	case err != nil || len(steps) == 0:
		// The latched values may be those of a leader that is deposed and does not know. So an error
		// is no answer, and the read that follows finds the right one.
		return nil, 0, errNoEffect
	}
	commit := commitOf(x.owner, x.parts, steps)
	commit.Permit = x.req.Permit
	if x.revoke != nil {
		commit.Revokes, commit.Frees = x.revoke.leases, true
	}
	return commit, spans, nil
}

// effects evaluates on the committed values under the latches. It leaves out the steps without effects,
// which take no revision.
func (x *transaction) effects(evaluate evaluation) (steps [][]mvcc.Effect, err error) {
	v, err := x.r.cfg.Ranges.View(Newest, x.pieces)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	x.r.cfg.Ranges.Prefetch(v, x.spans, ignoresValues(x.req))
	err = x.share.evaluate(func() (err error) {
		steps, err = evaluate(v)
		return err
	})
	if err != nil {
		return nil, err
	}
	starts := make([][]byte, len(x.parts))
	for i := range x.parts {
		starts[i] = x.parts[i].Range.Start
	}
	for i := range steps {
		if steps[i], err = mvcc.CutSpans(v, steps[i], starts); err != nil {
			return nil, err
		}
		mvcc.Compress(steps[i])
	}
	return slices.DeleteFunc(steps, func(effects []mvcc.Effect) bool { return len(effects) == 0 }), nil
}

// commit deposits the large effects, and asks the sequencer to decide. The write stays held, and its
// deletions of spans under way, until that has answered, even if the caller leaves.
func (x *transaction) commit(c *placementpb.TxnCommit, spans int64) (revision int64, err error) {
	x.hold()
	x.req.Stages.Enter(stages.StageReplication)
	settle := func(refused bool) {
		x.letGo()
		x.r.giveSpans(spans)
		// Otherwise the decided entry releases the latches of those that write, and the sequencer
		// those of the others.
		if refused {
			x.unlatch()
		}
	}
	if err := x.deposit(c); err != nil {
		settle(true) // A commit that is never sent is as good as refused.
		return 0, err
	}

	decision := &inbox[result[*placementpb.TxnResult]]{t: x.t}
	withdraw := x.r.cfg.Sequencer.Commit(c, func(res *placementpb.TxnResult, err error) {
		settle(err == nil && res.GetRefused())
		decision.put(result[*placementpb.TxnResult]{res, err})
	})
	switch d, err := decision.only(); {
	case err != nil:
		x.abort()
		withdraw()
		return 0, err
	case d.err != nil: // The session with the sequencer is over.
		x.r.cfg.Sequencer.Abort(x.owner)
		return 0, fmt.Errorf("%w (%w)", ErrUnknownFate, d.err)
	case d.value.GetRefused():
		return 0, refusalOf(d.value)
	case d.value.GetRevision() <= 0:
		panic(fmt.Sprintf("router: %v decided at revision %d", x.owner, d.value.GetRevision()))
	default:
		return d.value.GetRevision(), nil
	}
}

// abort asks the sequencer never to commit for a caller who has left. A revoke opens its leases first,
// because the sequencer may ignore the abort of an owner that has closed some (R7).
func (x *transaction) abort() {
	if x.revoke != nil {
		x.revoke.openLeases()
	}
	x.r.cfg.Sequencer.Abort(x.owner)
}
