package router

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
)

const (
	// waitingOverhead is about the memory of a waiting call: its goroutine and its gRPC stream.
	waitingOverhead = 16 << 10
	// waitingWeight lets the requests for one range hold that many times the free part of
	// the budget. So a lost range leaves room for one that is only electing a leader.
	waitingWeight = 4
)

// outage ends an attempt that needs an unavailable range. Nothing of the request was applied.
type outage struct {
	state *serviceState
	// bytes is the size of the request.
	bytes int64
	// current: the range is being probed, so it cannot have recovered long ago.
	current bool
}

func (e *outage) isSmallWrite() bool { return !e.state.id.reads && e.bytes < waitingOverhead }

func (e *outage) Error() string {
	return fmt.Sprintf("router: range %d is unavailable", e.state.id.rangeID)
}

// Unwrap tells the sender of a delegated request to retry.
func (e *outage) Unwrap() error {
	return &rangepb.Error{Kind: rangepb.Dropped, RangeID: e.state.id.rangeID}
}

// outageOf returns the outage that an error reports, or nil.
func outageOf(err error) *outage {
	e, _ := errors.AsType[*outage](err)
	return e
}

// waitingRequest waits for the end of an outage. It is guarded by outages.mu.
type waitingRequest struct {
	state     *serviceState
	principal string
	bytes     int64
	done      func(error)
	// place is nil once it has left the list.
	place *list.Element
}

// wait calls done with nil when an outage is over, or at once with ErrTooManyRequests if too many
// requests wait for it. A principal's own requests count again, so it leaves room for others of the range.
// Small writes have a reserve beside reads and large writes. Requests of an embedded server's host always wait.
func (t *outages) wait(e *outage, client admission.Holder, done func(error)) (cancel func()) {
	s := e.state
	principal := client.Principal
	w := &waitingRequest{state: s, principal: principal, bytes: waitingOverhead + e.bytes, done: done}
	t.r.counters.add(&t.r.counters.OutageWaits, 1)
	t.mu.Lock()
	free := t.r.cfg.MaxHeldBytes/2 - t.waitingBytes - w.bytes
	if e.isSmallWrite() {
		free += t.r.cfg.MaxHeldBytes / 4
	}
	weighed := s.waitingBytes
	if principal != "" {
		weighed += t.waitingOf.Of(principal)
	}
	over, full := !s.out, !client.Host && t.waitingBytes > 0 && weighed > waitingWeight*free
	if over || full {
		t.mu.Unlock()
		if over {
			done(nil)
		} else {
			done(fmt.Errorf("%w: too many wait for range %d, which is unavailable", ErrTooManyRequests, s.id.rangeID))
		}
		return func() {}
	}
	w.place = s.waiting.PushBack(w)
	s.waitingBytes, t.waitingBytes = s.waitingBytes+w.bytes, t.waitingBytes+w.bytes
	t.waitingOf.Add(principal, w.bytes)
	t.armLocked()
	var p *probe
	if !s.probing {
		p = t.newProbeLocked(s)
	}
	t.mu.Unlock()
	if p != nil {
		p.send()
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.removeLocked(w)
	}
}

func (t *outages) removeLocked(w *waitingRequest) {
	if s := w.state; w.place != nil {
		s.waiting.Remove(w.place)
		t.waitingOf.Add(w.principal, -w.bytes)
		w.place, s.waitingBytes, t.waitingBytes = nil, s.waitingBytes-w.bytes, t.waitingBytes-w.bytes
	}
}

func resume(all []*waitingRequest) {
	for _, w := range all {
		w.done(nil)
	}
}

// suspend waits for the end of an outage, without the memory of the request's response.
func (r *Router) suspend(t *task, e *outage, share *Share) error {
	share.empty()
	return awaitErr(t, func(done func(error)) func() { return r.outages.wait(e, admission.Holder{}, done) })
}

type gatedKey struct{}

// isGated reports whether ctx is that of an attempt of Gated.
func isGated(ctx context.Context) bool { return ctx.Value(gatedKey{}) != nil }

// Gated runs a request that holds something while it is in the router, such as an admission ticket
// or a part of a quota. Under the context that attempt gets, a call that needs an unavailable range
// fails with nothing applied. attempt must then release what it holds and return that error. It is
// called again when the range serves, unless the request timeout has passed since the first call.
func (r *Router) Gated(ctx context.Context, isWrite bool, attempt func(context.Context) error) error {
	began, gated := time.Now(), context.WithValue(ctx, gatedKey{}, true)
	for {
		err := attempt(gated)
		e := outageOf(err)
		if e == nil {
			return err
		}
		if err := r.awaitRecovery(ctx, isWrite, e, began); err != nil {
			return err
		}
	}
}

// CheckAvailable returns the error with which a write would fail in an attempt of Gated because a
// range is known to be unavailable, or nil.
func (r *Router) CheckAvailable(req *mvcc.Request) error {
	if r.outages.count.Load() > 0 {
		if e := r.outages.ofWrite(r.dir.Load(), req.Spans(), requestBytes(req)); e != nil {
			return e
		}
	}
	return nil
}

// awaitRecovery blocks until an outage is over, or a request that began then has timed out.
func (r *Router) awaitRecovery(ctx context.Context, isWrite bool, e *outage, began time.Time) error {
	left := r.cfg.RequestTimeout - time.Since(began)
	if isWrite {
		left += r.cfg.Slack() // the range may be busy with a large write
	}
	if left <= 0 {
		return ErrTimeout
	}
	timing := background.StopwatchFrom(ctx)
	timing.Enter(background.StageQueue)
	defer timing.Leave()
	bounded, cancel := context.WithTimeout(ctx, left)
	defer cancel()
	_, err := block(bounded, r, isWrite, func(t *task) (none struct{}, _ error) {
		return none, awaitErr(t, func(done func(error)) func() { return r.outages.wait(e, r.cfg.Responses.Identify(ctx), done) })
	})
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return ErrTimeout
	}
	return err
}
