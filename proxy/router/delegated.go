package router

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// delegatedBudget bounds the evaluation of a delegated write, and so its response, like that of
// a write on a range's leader. The sender evaluates what needs more.
var delegatedBudget = mvcc.Budget{Rows: 2000, Bytes: 1 << 20}

// Admission bounds the requests of clients, but not those of other nodes, each of which keeps a stack while it
// waits. There may be one for each heldPerDelegated of Config.MaxHeldBytes, which follows the memory limit.
const (
	heldPerDelegated = 4 * waitingOverhead
	minDelegated     = 256
)

// Delegated runs the requests that other nodes have delegated to this one, and answers like a
// range's leader. A request that changed nothing is answered with NoEffect, its revision and its
// finished result. A request is never delegated further, and goes on if its sender leaves.
//
// No method blocks. Each done is called once, inline or later.
type Delegated struct {
	r *Router

	// draining is set under mu.
	draining atomic.Bool

	mu sync.Mutex
	// running counts the requests, and drained waits for the end of the last.
	running int64
	drained []func()
}

// Delegated returns the router's side for other nodes.
func (r *Router) Delegated() *Delegated { return &r.delegated }

// Run runs a transaction whose ranges this node leads, or a get of a range that it serves. If the sender
// has asked the sequencer for that get, at is the answer. Otherwise it is nil.
func (d *Delegated) Run(req *mvcc.Request, at *rangepb.ReadPoint, done func(*mvcc.Result, rangepb.WriteAnswer)) {
	r, dir := d.r, d.r.dir.Load()
	if dir == nil || !d.fits(dir, req) {
		done(nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: rangepb.NotLeader}})
		return
	}
	if req.Range == nil && !r.hasRoomForClass(req.Class()) {
		done(nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: rangepb.Busy, Err: ErrWritesHeld}})
		return
	}
	d.start(done, func(t *task, share *Share) (*mvcc.Result, error) {
		if req.Range != nil {
			return r.query(t, req, at, share, true)
		}
		return d.transact(d.newWrite(t, req, share))
	})
}

// transact runs a transaction, and hands it back before its commit if this node drains, or no longer leads
// its ranges. The sender soon gives up on a node that has lost them, and its client would not learn the outcome.
func (d *Delegated) transact(o *write) (*mvcc.Result, error) {
	var deposed atomic.Bool
	o.recalled = func() bool { return deposed.Load() || d.draining.Load() }
	var leadership repeater
	leadership.set(d.r, nudgeAfter, func() time.Duration {
		if d.fits(d.r.dir.Load(), o.req) {
			return nudgeAfter
		}
		deposed.Store(true)
		o.t.wake()
		return 0
	})
	defer leadership.stop()
	return o.repeat(o.attempt)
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
	d.start(func(res *mvcc.Result, a rangepb.WriteAnswer) {
		if rangepb.KindOf(a.Err) == rangepb.TooWide || passes(a.Err) {
			a = rangepb.WriteAnswer{NoEffect: true}
		}
		done(res, a)
	}, func(t *task, share *Share) (*mvcc.Result, error) {
		o := d.newWrite(t, req, share)
		res, err := o.asRead()
		switch e := outageOf(err); {
		case e != nil:
			return nil, e
		case errors.Is(err, errChanged):
			return o.repeat(o.attempt)
		}
		return res, err
	})
}

// Revoke revokes a lease. The answer's revision is that of Router.RevokeLease.
func (d *Delegated) Revoke(permit uint64, lease int64, timing *stages.Stopwatch, done func(rangepb.WriteAnswer)) {
	var revoked Revoked
	d.start(func(_ *mvcc.Result, a rangepb.WriteAnswer) {
		if a.Err == nil && revoked.Revision != 0 {
			a.Revision, a.RevokedKeys = revoked.Revision, revoked.DeletedKeys
		}
		done(a)
	}, func(t *task, _ *Share) (_ *mvcc.Result, err error) {
		rv := d.r.newRevoke(permit, lease)
		rv.origin.delegated, rv.reach, rv.req.Stages = true, notDelegated, timing
		revoked, err = rv.run(t)
		return nil, err
	})
}

func (d *Delegated) newWrite(t *task, req *mvcc.Request, share *Share) *write {
	return &write{r: d.r, t: t, req: req, share: share, spans: req.Spans(), size: requestBytes(req), origin: origin{delegated: true}, reach: notDelegated}
}

// Drain refuses further requests and hands back the transactions that have not sent their commit,
// so that their senders run them. It calls done when the current requests have ended.
func (d *Delegated) Drain(done func()) {
	d.mu.Lock()
	d.draining.Store(true)
	idle := d.running == 0
	if !idle {
		d.drained = append(d.drained, done)
	}
	d.mu.Unlock()
	wakeAll(d.r.coroutines.tasks())
	if idle {
		done()
	}
}

// start runs a request apart from the caller, for RequestTimeout and the slack at most, and answers the sender.
func (d *Delegated) start(done func(*mvcc.Result, rangepb.WriteAnswer), request func(*task, *Share) (*mvcc.Result, error)) {
	cfg := &d.r.cfg
	if !d.enter() {
		done(nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: rangepb.Dropped}})
		return
	}
	d.r.coroutines.newTask(cfg.Go, func(t *task) {
		defer d.leave()
		t.leaveWorker()
		share := cfg.Responses.newShare()
		defer share.Release()
		var timeout repeater
		extended := false
		timeout.set(d.r, cfg.RequestTimeout, func() time.Duration {
			if slack := cfg.Slack(); slack > 0 && !extended {
				extended = true
				return slack
			}
			t.end(ErrTimeout)
			return 0
		})
		res, err := request(t, share)
		timeout.stop()
		t.leaveWorker() // done encodes the answer
		// Nothing counts a large response on its way to the sender, which can read this one for itself.
		if res != nil && !res.Changes() && (share.Large() || cfg.Fenced()) {
			res, err = nil, mvcc.ErrTooWide
		}
		done(d.answer(res, err))
	}).wake()
}

// enter counts a request, unless this node takes no more.
func (d *Delegated) enter() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.draining.Load() || d.r.isStopped() || d.running >= max(d.r.cfg.MaxHeldBytes/heldPerDelegated, minDelegated) {
		return false
	}
	d.running++
	return true
}

// leave ends the count of a request. The last one ends a drain.
func (d *Delegated) leave() {
	var drained []func()
	d.mu.Lock()
	if d.running--; d.running == 0 {
		drained, d.drained = d.drained, nil
	}
	d.mu.Unlock()
	for _, done := range drained {
		done()
	}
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
	for _, e := range rangeErrors {
		if errors.Is(err, e.err) {
			return nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: e.kind, Err: err}}
		}
	}
	return nil, rangepb.WriteAnswer{Err: err}
}
