package router

import (
	"container/list"
	"errors"
	"sync"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/stages"
)

// delegatedBudget bounds the evaluation of a delegated write, and so its response, like that of
// a write on a range's leader. The sender evaluates what needs more.
var delegatedBudget = mvcc.Budget{Rows: 2000, Bytes: 1 << 20}

// Delegated runs the requests that other nodes have delegated to this one, and answers like a
// range's leader. A request that changed nothing is answered with NoEffect, its revision and its
// finished result. A request is never delegated further, and goes on if its sender leaves.
//
// No method blocks. Each done is called once, inline or later.
type Delegated struct {
	r *Router

	mu sync.Mutex
	// running has a *delegation for each request.
	running  list.List
	draining bool
	drained  []func()
}

// Delegated returns the router's side for other nodes.
func (r *Router) Delegated() *Delegated { return &r.delegated }

// Run runs a transaction whose ranges this node leads, or a get of a range that it serves.
func (d *Delegated) Run(req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) {
	r, dir := d.r, d.r.dir.Load()
	if dir == nil || r.cfg.Peers == nil || !d.fits(dir, req) {
		done(nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: rangepb.NotLeader}})
		return
	}
	if req.Range == nil && !r.hasRoomForClass(req.Class()) {
		done(nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: rangepb.Busy, Err: errHeld}})
		return
	}
	d.run(done, func(x *delegation, end func(*mvcc.Result, error)) func() {
		if req.Range != nil {
			return r.startQuery(req, x.share, true, x.exec, end)
		}
		x.write = d.newWrite(req, x.share, x.exec, end)
		x.write.begin()
		x.checkLeadership()
		return x.write.cancel
	})
}

func (d *Delegated) fits(dir *Directory, req *mvcc.Request) bool {
	spans := req.Spans()
	if len(spans) == 0 || !singleKeys(spans) {
		return false
	}
	ids := dir.rangesOfKeys(spans)
	if req.Range != nil {
		return d.r.cfg.Peers.Reader(ids[0]) == 0
	}
	_, here := d.r.cfg.Peers.CommonLeader(ids)
	return here
}

// AnswerNoEffect answers a write in which the local leader found nothing to change (R4). If it
// cannot, the answer is a plain NoEffect, and the sender reads for itself.
func (d *Delegated) AnswerNoEffect(req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) {
	d.run(func(res *mvcc.Result, a rangepb.WriteAnswer) {
		if isTooWide(a.Err) || passes(a.Err) {
			a = rangepb.WriteAnswer{NoEffect: true}
		}
		done(res, a)
	}, func(x *delegation, end func(*mvcc.Result, error)) func() {
		o := d.newWrite(req, x.share, x.exec, end)
		o.asRead()
		return o.cancel
	})
}

// Revoke revokes a lease. The answer's revision is that of RevokeAt.
func (d *Delegated) Revoke(permit uint64, lease int64, timing *stages.Record, done func(rangepb.WriteAnswer)) {
	rv := &revoke{leases: []int64{lease}}
	d.run(func(_ *mvcc.Result, a rangepb.WriteAnswer) {
		if a.Err == nil && rv.revision != 0 {
			a.Revision, a.RevokedKeys = rv.revision, rv.deletedKeys
		}
		done(a)
	}, func(x *delegation, end func(*mvcc.Result, error)) func() {
		o, cancel := d.r.Leasing().newRevoke(rv, permit, x.exec, func(err error) { end(nil, err) })
		o.kept, o.delegated, o.req.Stages = true, true, timing
		o.begin()
		return cancel
	})
}

func (d *Delegated) newWrite(req *mvcc.Request, share *Share, exec Exec, done func(*mvcc.Result, error)) *write {
	return &write{r: d.r, req: req, share: share, exec: exec, done: done, spans: req.Spans(), size: requestBytes(req), kept: true, delegated: true}
}

// Drain refuses further requests and hands back the transactions that have not sent their commit,
// so that their senders run them. It calls done when the current requests have ended.
func (d *Delegated) Drain(done func()) {
	d.mu.Lock()
	d.draining = true
	for e := d.running.Front(); e != nil; e = e.Next() {
		e.Value.(*delegation).handBack()
	}
	idle := d.running.Len() == 0
	if !idle {
		d.drained = append(d.drained, done)
	}
	d.mu.Unlock()
	if idle {
		done()
	}
}

// stop aborts the current requests and refuses further ones.
func (d *Delegated) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.draining = true
	for e := d.running.Front(); e != nil; e = e.Next() {
		e.Value.(*delegation).abort(ErrStopped)
	}
}

// delegation is one request of another node. Only its executor touches it.
type delegation struct {
	of     *Delegated
	place  *list.Element
	serial serial
	share  *Share
	done   func(*mvcc.Result, rangepb.WriteAnswer)
	// write and stopCheck are set if the request is a transaction.
	write     *write
	stopCheck func()

	cancel, stopTimer func()
	ended             bool
}

// run runs one request, for RequestTimeout and the slack at most.
func (d *Delegated) run(done func(*mvcc.Result, rangepb.WriteAnswer), start func(*delegation, func(*mvcc.Result, error)) (cancel func())) {
	cfg := &d.r.cfg
	x := &delegation{of: d, serial: serial{spawn: cfg.Go}, done: done}
	d.mu.Lock()
	if d.draining || int64(d.running.Len()) >= cfg.MaxPending {
		d.mu.Unlock()
		done(nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: rangepb.Dropped}})
		return
	}
	defer d.mu.Unlock() // so that an abort is queued behind the start
	x.place, x.share = d.running.PushBack(x), cfg.Responses.NewShare()
	x.exec(func() {
		x.stopTimer = cfg.After(cfg.RequestTimeout, x.timedOut)
		x.cancel = start(x, func(res *mvcc.Result, err error) { x.exec(func() { x.end(res, err) }) })
	})
}

// exec is the request's Exec. What comes after the end is dropped.
func (x *delegation) exec(f func()) {
	x.serial.exec(func() {
		if !x.ended {
			f()
		}
	})
}

// timedOut aborts the request, after the slack if there is any.
func (x *delegation) timedOut() {
	cfg := &x.of.r.cfg
	if slack := cfg.Slack(); slack > 0 {
		x.exec(func() { x.stopTimer = cfg.After(slack, func() { x.abort(ErrTimeout) }) })
		return
	}
	x.abort(ErrTimeout)
}

func (x *delegation) abort(err error) {
	x.exec(func() {
		x.cancel()
		x.end(nil, err)
	})
}

// checkLeadership regularly hands the transaction back unless this node still leads its ranges. The
// sender soon gives up on a node that has lost them, and its client would not learn the outcome.
func (x *delegation) checkLeadership() {
	r := x.of.r
	x.stopCheck = r.cfg.After(nudgeAfter, func() {
		x.exec(func() {
			if !x.of.fits(r.dir.Load(), x.write.req) {
				x.handBack()
			}
			x.checkLeadership()
		})
	})
}

func (x *delegation) handBack() {
	x.exec(func() {
		if x.write != nil && x.write.cancelBeforeCommit() {
			x.cancel()
			x.end(nil, &rangepb.Error{Kind: rangepb.Dropped})
		}
	})
}

// end answers the sender, and releases what the request holds.
func (x *delegation) end(res *mvcc.Result, err error) {
	d := x.of
	x.ended = true
	x.stopTimer()
	if x.write != nil {
		x.stopCheck()
	}
	if res != nil && !res.Changes() && x.share.Large() {
		// Nothing counts a response on its way to the sender, which can read this one for itself.
		res, err = nil, mvcc.ErrTooWide
	}
	if fenced := d.r.cfg.Fenced; res != nil && !res.Changes() && fenced != nil && fenced() {
		res, err = nil, mvcc.ErrTooWide
	}
	x.done(d.answer(res, err))
	x.share.Release()

	var drained []func()
	d.mu.Lock()
	if d.running.Remove(x.place); d.running.Len() == 0 {
		drained, d.drained = d.drained, nil
	}
	d.mu.Unlock()
	for _, done := range drained {
		done()
	}
}

// delegatedErrors are the router's errors as they cross to the sender, where clientError turns
// them back.
var delegatedErrors = []struct {
	err  error
	kind rangepb.ErrorKind
}{
	{ErrUnknownFate, rangepb.Unknown}, {ErrStalePermit, rangepb.StalePermit}, {ErrNoSpace, rangepb.NoSpace},
	{ErrTooManyRequests, rangepb.Busy}, {mvcc.ErrTooWide, rangepb.TooWide}, {ErrReadOnly, rangepb.ReadOnly},
}

func (d *Delegated) answer(res *mvcc.Result, err error) (*mvcc.Result, rangepb.WriteAnswer) {
	switch {
	case err == nil && res == nil:
		return nil, rangepb.WriteAnswer{Revision: d.r.LocalRevision()}
	case err == nil && res.Changes():
		rev := res.Response().GetHeader().Revision
		return mvcc.AppliedResult(rev, res.Put, res.DeleteRange, res.Txn), rangepb.WriteAnswer{Revision: rev}
	case err == nil:
		return res, rangepb.WriteAnswer{NoEffect: true, Revision: res.Response().GetHeader().Revision}
	case isEvaluationError(err):
		return nil, rangepb.WriteAnswer{NoEffect: true, Err: err}
	}
	for _, e := range delegatedErrors {
		if errors.Is(err, e.err) {
			return nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: e.kind, Err: err}}
		}
	}
	return nil, rangepb.WriteAnswer{Err: err}
}

// serial is an Exec for a request without a goroutine of its own. It runs one function at a
// time, in order.
type serial struct {
	spawn func(func())

	mu      sync.Mutex
	queue   []func()
	running bool
}

func (s *serial) exec(f func()) {
	s.mu.Lock()
	s.queue = append(s.queue, f)
	idle := !s.running
	s.running = true
	s.mu.Unlock()
	if idle {
		s.spawn(s.drain)
	}
}

func (s *serial) drain() {
	for {
		s.mu.Lock()
		queue := s.queue
		s.queue, s.running = nil, len(queue) > 0
		s.mu.Unlock()
		if len(queue) == 0 {
			return
		}
		for _, f := range queue {
			f()
		}
	}
}
