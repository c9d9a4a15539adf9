package router

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// write is one request that may change something. It makes attempts until one has a result:
//
//	            ┌── all spans in one range ──► the range's leader ──┐
//	attempt ────┤                                                   ├──► result
//	  ▲         └── several ranges ──► a transaction (R7) ──────────┤
//	  │                                                             │ changes nothing
//	  └──────── would change something now ◄── read at R (R4) ◄─────┘
//
// A revoke is a write with attempts of its own (revoke.go).
type write struct {
	r   *Router
	t   *task
	req *mvcc.Request
	// share is what the response holds, if it is evaluated here.
	share *Share
	spans []mvcc.Access
	// size of the request in memory, in bytes.
	size   int64
	origin origin

	// dir is the directory of the current attempt.
	dir   *Directory
	reach reach
	// point has the sequencer's bounds for the explicit revisions of the request. It is zero until they are checked.
	point Point
	// waited is how long it has waited for the deletions of spans before it.
	waited     time.Duration
	contention contention
	turn       atomic.Pointer[turn]
	// stopDeadline is nil unless the write has a deadline, and late is set once that has passed.
	stopDeadline func()
	late         atomic.Bool
	// recalled, unless nil, reports whether a delegated write is to return to its sender.
	recalled func() bool
}

// origin says whose write it is.
type origin struct {
	// gated: it ends with an *outage instead of waiting for an unavailable range. See Router.Gated.
	gated bool
	// delegated: it came from another node, which makes any retry.
	delegated bool
	// expiry: it is the end of expired leases, which clients must not hold up.
	expiry bool
}

// reach says who may evaluate a write. It only narrows.
type reach int

const (
	// anyNode allows the range's leader, or a node to which the write is delegated.
	anyNode reach = iota
	// notDelegated allows the range's leader. A write is delegated once at most.
	notDelegated
	// onlyHere is for a write that reads too much for a leader's worker, or for another node.
	onlyHere
)

// errChanged is the cause of a retry that needs no pause, because the next attempt takes another way.
var errChanged = errors.New("router: the write takes another way")

// run performs a write of keys. It bounds the held bytes in place of admission, if the write has not passed that.
func (o *write) run() (*mvcc.Result, error) {
	if class := o.req.Class(); class.Client == (mvcc.Client{}) && !o.r.hasRoomForClass(class) {
		return nil, fmt.Errorf("%w (%w)", ErrTooManyRequests, ErrWritesHeld)
	}
	o.spans, o.size = o.req.Spans(), requestBytes(o.req)
	return o.repeat(o.attempt)
}

// repeat makes attempts until one ends with anything but a retry.
func (o *write) repeat(attempt func() (*mvcc.Result, error)) (res *mvcc.Result, err error) {
	defer o.end()
	for n := 1; ; n++ {
		o.req.Stages.Enter(stages.StageQueue)
		if err = o.route(); err == nil {
			res, err = attempt()
		}
		again, ok := err.(retry) //nolint:errorlint // only the attempt itself can say so
		if !ok {
			return res, err
		}
		if err := o.pause(again.cause, n); err != nil {
			return nil, err
		}
	}
}

// route takes the newest directory for an attempt, which must not need a range that is known to be unavailable.
func (o *write) route() error {
	if err := o.t.err(); err != nil {
		return err
	}
	if o.dir = o.r.dir.Load(); o.dir == nil {
		return retry{}
	}
	if e := o.r.outages.ofWrite(o.dir, o.spans, o.size); e != nil {
		return retry{e}
	}
	return nil
}

// pause waits until the cause of a retry may have passed. The write holds no latch and no lease meanwhile.
func (o *write) pause(cause error, attempt int) error {
	switch e := outageOf(cause); {
	case errors.Is(cause, errChanged):
		return nil
	case errors.Is(cause, ErrManySpans):
		return o.waitForSpans()
	case e != nil:
		o.endTurn(nil)
		if o.origin.delegated || o.origin.gated {
			return e
		}
		return o.r.suspend(o.t, e, o.share)
	}
	o.req.Stages.Enter(stages.StageQueue)
	if o.origin.delegated {
		// The sender retries. A request that lingered here would share this node's fate.
		return &rangepb.Error{Kind: rangepb.Dropped}
	}
	o.takeTurnAfter(cause, o.spans)
	o.contention.reshaped = o.contention.reshaped || isReshaped(cause)
	return o.r.backOff(o.t, o.dir, attempt)
}

// end gives back what the write has kept between its attempts.
func (o *write) end() {
	if o.stopDeadline != nil {
		o.stopDeadline()
	}
	o.endTurn(noMoreTurns)
}

// attempt chooses the way of a write of keys, and takes it.
func (o *write) attempt() (*mvcc.Result, error) {
	revs := explicitRevisions(o.req.Txn)
	if len(revs) > 0 && o.point.Revision == 0 {
		return nil, o.askForBounds()
	}
	if len(o.spans) == 0 { // a transaction of no operation but nested ones
		return o.asRead()
	}
	// A revision that is out of bounds or negative matters only in the branch that is taken. The
	// evaluation finds that branch, so it must see the bounds.
	outOfBounds := slices.ContainsFunc(revs, func(rev int64) bool { return rev < max(o.point.Compacted, 0) || rev > o.point.Revision })
	if outOfBounds || o.reach == onlyHere {
		return o.transact()
	}
	if d, single := o.dir.within(o.spans); single { // no span of a request is empty
		return o.writeOne(d)
	}
	if node, rangeID := o.commonLeader(); node != 0 {
		return o.delegate(node, rangeID)
	}
	return o.transact()
}

// askForBounds asks the sequencer for the bounds of explicit revisions (etcd/T6), and has the write start
// over. Revisions in bounds stay so: one that is not in the future never is again, and a compaction
// meanwhile may be ordered after this request. So the range's leader can evaluate the transaction.
func (o *write) askForBounds() error {
	err := o.read(readPlan{noView: true, eval: func(p Point, _ mvcc.OpenView, _ []rangepb.Piece) error {
		o.point = p
		return nil
	}})
	if err != nil {
		return err
	}
	return retry{errChanged}
}

// written is the answer of a range's leader, or of a node that has run a delegated request.
type written struct {
	res *mvcc.Result
	rangepb.WriteAnswer
}

// writeOne gives the write to the leader of its only range (R4).
func (o *write) writeOne(d *rangepb.RangeDescriptor) (*mvcc.Result, error) {
	answer := &inbox[written]{t: o.t}
	o.hold()
	call := o.r.outages.begin(d.RangeId, o.size, nil)
	withdraw := o.r.cfg.Ranges.Write(d.RangeId, d.Epoch, o.req, func(res *mvcc.Result, a rangepb.WriteAnswer) {
		o.r.outages.end(call, a.Err)
		o.letGo()
		o.takeTurnAfter(a.Err, o.spans)
		answer.put(written{res, a})
	})
	return o.awaitWritten(answer, withdraw)
}

// awaitWritten waits for the answer of whoever evaluates the write, and acts on it.
func (o *write) awaitWritten(answer *inbox[written], withdraw func()) (*mvcc.Result, error) {
	switch w, err := answer.only(); {
	case err != nil:
		if o.req.Abandoned != nil {
			o.req.Abandoned.Store(true)
		}
		withdraw()
		return nil, err
	case w.NoEffect && w.res != nil:
		o.r.Saw(w.Revision)
		return w.res, nil
	case w.NoEffect || isEvaluationError(w.Err):
		return o.asRead()
	case w.Err == nil:
		if w.Revision <= 0 || w.res == nil {
			panic(fmt.Sprintf("router: write answered with revision %d, result %v", w.Revision, w.res))
		}
		return o.finishAt(w.res, w.Revision)
	case rangepb.KindOf(w.Err) == rangepb.TooWide:
		o.reach = onlyHere
		return nil, retry{errChanged}
	case passes(w.Err):
		o.r.counters.add(&o.r.counters.WriteRetries, 1)
		return nil, retry{w.Err}
	default:
		return nil, clientError(w.Err)
	}
}

// transact evaluates the write on this node under latches, and has the sequencer decide it (R7).
func (o *write) transact() (*mvcc.Result, error) {
	o.startDeadline()
	var res *mvcc.Result
	var steps [][]mvcc.Effect
	x := o.newTransaction(o.r.cfg.Sequencer.NewOwner())
	rev, err := x.run(func(v mvcc.View) (_ [][]mvcc.Effect, err error) {
		if o.point.Revision == 0 { // no explicit revisions
			res, err = mvcc.Evaluate(v, o.req, o.env())
		} else {
			res, err = evaluate(o.point, v, o.req, o.env())
		}
		if err == nil {
			steps = [][]mvcc.Effect{res.Effects}
		}
		return steps, err
	})
	switch {
	case errors.Is(err, errNoEffect):
		return o.asRead()
	case errors.Is(err, mvcc.ErrLeaseNotFound):
		// If a put keeps that lease without naming it, the key is about to go. The sequencer's
		// word on both at one revision decides.
		return o.asRead()
	case err != nil:
		return nil, err
	}
	res.Effects = steps[0] // as they were committed
	return o.finishAt(res, rev)
}

// finishAt completes the response of a write that was applied at rev.
func (o *write) finishAt(res *mvcc.Result, rev int64) (*mvcc.Result, error) {
	if err := o.t.offload(); err != nil {
		return nil, err
	}
	res.Finish(rev)
	o.r.Saw(rev)
	return res, nil
}

// asRead answers what changed nothing, or was refused, as a read at R of all
// its ranges (R4). If it would change something there, it is a write again.
func (o *write) asRead() (res *mvcc.Result, err error) {
	o.r.counters.add(&o.r.counters.Rereads, 1)
	err = o.read(readPlan{
		spans: o.spans, share: o.share, leases: NamedLeases(o.req),
		eval: func(p Point, v mvcc.OpenView, _ []rangepb.Piece) (err error) {
			env := o.env()
			env.LeaseExists = p.leaseExists
			if res, err = evaluate(p, v, o.req, env); err == nil && len(res.Effects) == 0 {
				res.Finish(p.Revision)
			}
			return err
		},
	})
	if err != nil {
		return nil, err
	}
	if len(res.Effects) > 0 {
		o.point = Point{} // R has moved: a revision may be in bounds now
		return nil, retry{errChanged}
	}
	return res, nil
}

// read runs a read for the write. If that needs an unavailable range, the write waits instead.
func (o *write) read(plan readPlan) error {
	plan.permit, plan.timing, plan.gated = o.req.Permit, o.req.Stages, true
	err := o.r.readLinearizable(o.t, &plan)
	if e := outageOf(err); e != nil {
		e.bytes = o.size
		return retry{e}
	}
	return err
}

// env is what the write is evaluated with on this node.
func (o *write) env() mvcc.Env {
	env := o.r.env(o.share)
	if o.origin.delegated {
		env.Budget = new(delegatedBudget)
	}
	return env
}

func (r *Router) env(share *Share) mvcc.Env {
	return mvcc.Env{Response: share, Spill: share.spill(), SpanKeys: r.cfg.SpanKeys}
}

// requestBytes is about what a request takes in memory.
func requestBytes(req *mvcc.Request) int64 {
	const overhead = 512
	return overhead + req.Class().Bytes
}

// HasRoomFor reports whether Config.MaxHeldBytes allows a write beside those that ranges and the sequencer have not
// answered. An urgent one has a quarter more. What unavailable ranges hold does not count, up to half of the limit.
func (r *Router) HasRoomFor(bytes int64, urgent bool) bool {
	limit := r.cfg.MaxHeldBytes
	held := r.held.Load() - min(r.outages.heldBytes(), limit/2)
	if urgent {
		limit += limit / 4
	}
	return held+bytes <= limit
}

func (r *Router) hasRoomForClass(c mvcc.Class) bool {
	return r.HasRoomFor(c.Bytes, c.Priority == mvcc.Urgent)
}

// hold counts the write as held until letGo. An expiry does not count, because the sequencer paces those.
func (o *write) hold() {
	if !o.origin.expiry {
		o.r.held.Add(o.size)
	}
}

// letGo ends a hold.
func (o *write) letGo() {
	if !o.origin.expiry {
		o.r.held.Add(-o.size)
	}
}

// explicitRevisions returns the revisions that ranges of the transaction ask for, in any branch.
func explicitRevisions(t *pb.TxnRequest) (revisions []int64) {
	eachOp(t, func(op *pb.RequestOp) {
		if rev := op.GetRequestRange().GetRevision(); rev != 0 {
			revisions = append(revisions, rev)
		}
	})
	return revisions
}
