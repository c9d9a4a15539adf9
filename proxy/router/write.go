package router

import (
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/txn"
	"github.com/hawser-kv/hawser/stages"
)

// write is one request that may change something:
//
//	            ┌── all spans in one range ──► the range's leader ──┐
//	begin ──────┤                                                   ├──► done
//	  ▲         └── several ranges ──► coordinator (proxy/txn) ─────┤
//	  │                                                             │ changes nothing
//	  └──────── would change something now ◄── read at R (R4) ◄─────┘
//
// A write in one range that reads too much for the leader's worker takes the
// coordinator's way, too.
//
// A stale epoch, a missing leader or a refusal of the sequencer (S) that proves that nothing was
// applied leads back to begin, with the newer directory or after a backoff.
type write struct {
	r   *Router
	req *mvcc.Request
	// share is what the response holds, if it is evaluated here.
	share *Share
	exec  Exec
	// done is called once, unless the write is cancelled.
	done func(*mvcc.Result, error)

	spans []mvcc.Access
	// size of the request in memory, in bytes.
	size int64
	// checked: the explicit revisions of the transaction were held against
	// point; strict: one of them is out of bounds or negative, so the
	// evaluation must see point (it runs here, under latches).
	checked, strict bool
	point           Point
	// waited is how long it has waited for the deletions of spans before it.
	waited time.Duration
	// revoke is set instead of req if the write is the end of leases.
	revoke *revoke
	// wide: a leader found that it reads too much to be evaluated on its worker,
	// so that is done here, too.
	wide bool
	// kept: it is not delegated to another node, or not again. delegated: it came from one.
	kept, delegated bool
	// gated: it ends with an *outage instead of waiting for an unavailable range. See Router.Gated.
	gated bool
	// ordered: it has tried to latch all ranges without waiting, and waits for them from now on.
	ordered bool
	// coordinated counts its attempts as a transaction, and age is the newest revision that this
	// node had answered at the first, plus one.
	coordinated int
	age         int64
	// call is the write to one range, the commit or the closing of leases that is under way.
	call sequencerCall

	mu struct {
		sync.Mutex
		ended   bool
		attempt int
		// multi or read is what the try under way waits for, if anything.
		multi *multi
		read  *read
		// turn is taken when a split has sent the write back.
		turn *turn
		// reshaped: a split or merge has made it start over. deferral is the id of its deferral, or 0.
		reshaped bool
		deferral uint64
		// stopDeadline is nil unless the write has a deadline, and late is set once that has passed.
		stopDeadline func()
		late         bool
		// depositing is the latest wait for deposits, or nil.
		depositing *depositing
	}
	dir *Directory
}

// start begins a write of keys. It bounds the held bytes in place of admission, if the write has not passed that.
func (o *write) start() {
	if class := o.req.Class(); class.Client == (mvcc.Client{}) && !o.r.hasRoomForClass(class) {
		o.finish(nil, fmt.Errorf("%w (%w)", ErrTooManyRequests, errHeld))
		return
	}
	o.spans = o.req.Spans()
	o.size = requestBytes(o.req)
	o.begin()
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
	if !o.isExpiry() {
		o.r.held.Add(o.size)
	}
}

// letGo ends a hold.
func (o *write) letGo() {
	if !o.isExpiry() {
		o.r.held.Add(-o.size)
	}
}

func (o *write) isExpiry() bool { return o.revoke != nil && o.revoke.expired }

var errHeld = errors.New("router: the ranges hold too many writes")

// endLocked marks the write as ended, and reports whether it was under way.
func (o *write) endLocked() (underWay bool) {
	underWay, o.mu.ended = !o.mu.ended, true
	if underWay && o.mu.stopDeadline != nil {
		o.mu.stopDeadline()
	}
	return underWay
}

func (o *write) cancel() { o.leave() }

// leave leaves the write. What was sent goes on; latches are given back. It reports
// whether the write was under way: then done is not called any more.
func (o *write) leave() (underWay bool) {
	o.mu.Lock()
	underWay = o.endLocked()
	m, rd, turn, deferral := o.mu.multi, o.mu.read, o.mu.turn, o.mu.deferral
	o.mu.deferral = 0
	o.mu.Unlock()
	o.openLeases() // S ignores it if the commit came before
	o.endTurn(turn, deferral)
	if rd != nil {
		rd.cancel()
	}
	if m != nil {
		m.cancel()
	}
	o.call.abandon()
	return underWay
}

func (o *write) finish(res *mvcc.Result, err error) {
	o.mu.Lock()
	if !o.endLocked() {
		o.mu.Unlock()
		return
	}
	turn, deferral := o.mu.turn, o.mu.deferral
	o.mu.deferral = 0
	o.mu.Unlock()
	o.endTurn(turn, deferral)
	o.done(res, err)
}

// finishAt gives the response of a write that was applied at rev.
func (o *write) finishAt(res *mvcc.Result, rev int64) {
	o.exec(func() {
		res.Finish(rev)
		o.r.sawRevision(rev)
		o.finish(res, nil)
	})
}

func (o *write) begin() {
	o.mu.Lock()
	if o.mu.ended {
		o.mu.Unlock()
		return
	}
	o.mu.attempt++
	o.mu.multi, o.mu.read = nil, nil
	o.dir = o.r.dir.Load()
	o.mu.Unlock()
	o.req.Stages.Enter(stages.Queue)

	if o.dir == nil {
		o.again(nil)
		return
	}
	if e := o.r.outages.ofWrite(o.dir, o.spans, o.size); e != nil {
		o.unavailable(e)
		return
	}
	if o.revoke != nil {
		if !o.delegateRevoke() {
			o.closeLeases()
		}
		return
	}
	if !o.checked {
		if revs := explicitRevisions(o.req.Txn, nil); len(revs) > 0 {
			o.checkRevisions(revs)
			return
		}
		o.checked = true
	}
	d, single := o.dir.within(o.spans) // no span of a request is empty
	switch {
	case len(o.spans) == 0: // a transaction of no operation but nested ones
		o.asRead()
	case single && !o.strict && !o.wide:
		o.hold()
		try, call := o.call.begin(), o.r.outages.begin(d.RangeId, o.size, nil)
		o.call.made(try, o.r.cfg.Ranges.Write(d.RangeId, d.Epoch, o.req, func(res *mvcc.Result, w rangepb.WriteAnswer) {
			o.r.outages.end(call, w.Err)
			o.written(res, w)
		}))
	case !o.delegate():
		o.coordinate()
	}
}

// env is what the write is evaluated with on this node.
func (o *write) env() mvcc.Env {
	env := o.r.env(o.share)
	if o.delegated {
		env.Budget = new(delegatedBudget)
	}
	return env
}

// again starts over, with the newer directory or after a backoff.
func (o *write) again(err error) {
	o.req.Stages.Enter(stages.Queue)
	var re *rangepb.Error
	if errors.As(err, &re) {
		o.r.learn(re.Descriptors)
	}
	if o.delegated {
		// The sender retries. A request that lingered here would share this node's fate.
		o.finish(nil, &rangepb.Error{Kind: rangepb.Dropped})
		return
	}
	if isSentBack(err) {
		o.takeTurn()
	}
	o.mu.Lock()
	attempt := o.mu.attempt
	o.mu.reshaped = o.mu.reshaped || isReshaped(err)
	o.mu.Unlock()
	o.r.retryLater(o.dir, attempt, o.begin)
}

// takeTurn makes the splits to come wait until the write is done: one has sent it
// back.
func (o *write) takeTurn() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.turn == nil && !o.mu.ended {
		o.mu.turn = o.r.turns.take(o.spans)
	}
}

// waitForRoom starts over when there is room for the response.
func (o *write) waitForRoom() {
	o.req.Stages.Enter(stages.Queue)
	o.r.whenRoom(o.share, func(err error) {
		if err != nil {
			o.finish(nil, err)
			return
		}
		o.begin()
	})
}

// written takes the answer of the range's leader; on the range's worker.
func (o *write) written(res *mvcc.Result, w rangepb.WriteAnswer) {
	o.letGo()
	switch {
	case w.NoEffect && res != nil:
		o.r.sawRevision(w.Revision)
		o.finish(res, nil)
	case w.NoEffect || isEvaluationError(w.Err):
		o.asRead()
	case w.Err == nil:
		if w.Revision <= 0 || res == nil {
			panic(fmt.Sprintf("router: write answered with revision %d, result %v", w.Revision, res))
		}
		o.finishAt(res, w.Revision)
	case isTooWide(w.Err):
		o.wide = true
		o.begin()
	case passes(w.Err):
		o.r.counters.writeRetries.Add(1)
		o.again(w.Err)
	default:
		o.finish(nil, clientError(w.Err))
	}
}

func isTooWide(err error) bool {
	var re *rangepb.Error
	return errors.As(err, &re) && re.Kind == rangepb.TooWide
}

// isEvaluationError reports whether err is what mvcc.Evaluate says of a state.
func isEvaluationError(err error) bool {
	for _, e := range []error{mvcc.ErrKeyNotFound, mvcc.ErrLeaseNotFound, mvcc.ErrCompacted, mvcc.ErrFutureRev, mvcc.ErrTooLarge} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// clientError turns an error of a range that ends a write into the router's.
func clientError(err error) error {
	if reason, _ := txn.IsRefusal(err); reason == placementpb.RefusalReason_REFUSAL_REASON_READ_ONLY {
		return ErrReadOnly
	}
	var re *rangepb.Error
	if !errors.As(err, &re) {
		return err
	}
	switch re.Kind {
	case rangepb.ReadOnly:
		return fmt.Errorf("%w (%w)", ErrReadOnly, err)
	case rangepb.NoSpace:
		return fmt.Errorf("%w (%w)", ErrNoSpace, err)
	case rangepb.Busy:
		return fmt.Errorf("%w (%w)", ErrTooManyRequests, err)
	case rangepb.Unknown:
		return fmt.Errorf("%w (%w)", ErrUnknownFate, err)
	case rangepb.StalePermit:
		return fmt.Errorf("%w (%w)", ErrStalePermit, err)
	case rangepb.Stopped:
		return fmt.Errorf("%w (%w)", ErrStopped, err)
	}
	return err
}

// asRead answers what changed nothing, or was refused, as a read at R of all
// its ranges (R4). If it would change something there, it is a write again.
func (o *write) asRead() {
	o.r.counters.rereads.Add(1)
	var res *mvcc.Result
	wouldChange := false
	rd := &read{
		r: o.r, spans: o.spans, permit: o.req.Permit, exec: o.exec, share: o.share, leases: namedLeases(o.req),
		eval: func(p Point, v mvcc.OpenView, _ []rangepb.Piece) error {
			env := o.env()
			env.LeaseExists = p.leaseExists
			var err error
			res, err = evaluate(p, v, o.req, env)
			if err != nil {
				return err
			}
			if wouldChange = len(res.Effects) > 0; !wouldChange {
				res.Finish(p.Revision)
			}
			return nil
		},
	}
	rd.done = func(err error) {
		switch {
		case err != nil:
			o.finish(nil, err)
		case wouldChange:
			o.checked = false // R has moved: a revision may be in bounds now
			o.begin()
		default:
			o.finish(res, nil)
		}
	}
	o.startRead(rd)
}

// startRead runs a read for the write. If that needs an unavailable range, the write waits instead.
func (o *write) startRead(rd *read) {
	done := rd.done
	rd.gated, rd.done = true, func(err error) {
		if e := outageOf(err); e != nil {
			e.bytes = o.size
			o.unavailable(e)
		} else {
			done(err)
		}
	}
	o.mu.Lock()
	if o.mu.ended {
		o.mu.Unlock()
		return
	}
	o.mu.multi, o.mu.read = nil, rd
	o.mu.Unlock()
	rd.timing = o.req.Stages
	rd.begin()
}

// checkRevisions asks S for the bounds of the explicit revisions (etcd/T6). In
// bounds they stay so (a revision that is not in the future never is again, and
// a compaction meanwhile may be ordered after this request), so the range's
// leader can evaluate the transaction. Out of bounds they matter only in the
// branch that is taken, which the evaluation finds.
func (o *write) checkRevisions(revs []int64) {
	rd := &read{
		r: o.r, permit: o.req.Permit, exec: o.exec, noView: true,
		eval: func(p Point, _ mvcc.OpenView, _ []rangepb.Piece) error {
			o.point = p
			o.strict = false
			for _, rev := range revs {
				if rev < 0 || p.allows(rev) != nil {
					o.strict = true
				}
			}
			return nil
		},
	}
	rd.done = func(err error) {
		if err != nil {
			o.finish(nil, err)
			return
		}
		o.checked = true
		o.begin()
	}
	o.startRead(rd)
}

// explicitRevisions appends the revisions that ranges of the transaction ask
// for, in both branches and in nested transactions.
func explicitRevisions(t *pb.TxnRequest, dst []int64) []int64 {
	for _, ops := range [2][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			switch u := op.GetRequest().(type) {
			case *pb.RequestOp_RequestRange:
				if rev := u.RequestRange.GetRevision(); rev != 0 {
					dst = append(dst, rev)
				}
			case *pb.RequestOp_RequestTxn:
				dst = explicitRevisions(u.RequestTxn, dst)
			}
		}
	}
	return dst
}
