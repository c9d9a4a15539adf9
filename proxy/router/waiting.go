package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/stages"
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

// wait returns when an outage is over, or at once with ErrTooManyRequests if too many requests wait for it.
func (t *outages) wait(request *task, e *outage, client admission.Holder) error {
	if err := request.err(); err != nil {
		return err
	}
	t.r.counters.add(&t.r.counters.OutageWaits, 1)
	s, bytes := e.state, waitingOverhead+e.bytes
	t.mu.Lock()
	defer t.mu.Unlock()
	if !s.out {
		return nil
	}
	if !t.hasRoomLocked(e, client) {
		return fmt.Errorf("%w: too many wait for range %d, which is unavailable", ErrTooManyRequests, s.id.rangeID)
	}
	defer s.waiting.Remove(s.waiting.PushBack(request))
	t.waitingOf.Add(client.Principal, bytes)
	s.waitingBytes += bytes
	t.armLocked()
	recoveries, probe := s.recoveries.Load(), func() {}
	if !s.probing {
		probe = t.newProbeLocked(s).send
	}
	t.mu.Unlock()
	probe()
	err := request.wait(func() bool { return s.recoveries.Load() != recoveries })
	t.mu.Lock()
	t.waitingOf.Add(client.Principal, -bytes)
	s.waitingBytes -= bytes
	return err
}

// hasRoomLocked reports whether another request may wait. A principal's own requests count again, so it leaves room for
// others of the range. Small writes have a reserve beside reads and large writes. Requests of an embedded server's host always wait.
func (t *outages) hasRoomLocked(e *outage, client admission.Holder) bool {
	free := t.r.cfg.MaxHeldBytes/2 - t.waitingOf.Total() - waitingOverhead - e.bytes
	if !e.state.id.reads && e.bytes < waitingOverhead {
		free += t.r.cfg.MaxHeldBytes / 4
	}
	weighed := e.state.waitingBytes
	if client.Principal != "" {
		weighed += t.waitingOf.Of(client.Principal)
	}
	return client.Host || t.waitingOf.Total() == 0 || weighed <= waitingWeight*free
}

// suspend waits for the end of an outage, without the memory of the request's response.
func (r *Router) suspend(t *task, e *outage, share *Share) error {
	share.empty()
	return r.outages.wait(t, e, admission.Holder{})
}

type gatedKey struct{}

// isGated reports whether ctx is that of an attempt of Gated.
func isGated(ctx context.Context) bool { return ctx.Value(gatedKey{}) != nil }

// Gated runs a request that holds something while it is in the router, such as an admission ticket
// or a part of a quota. Under the context that attempt gets, a call that needs an unavailable range
// fails with nothing applied. attempt must then release what it holds and return that error. It is
// called again when the range serves, unless the request timeout has passed since the first call.
func (r *Router) Gated(ctx context.Context, isWrite bool, attempt func(context.Context) error) error {
	began := r.cfg.Now()
	gated := context.WithValue(ctx, gatedKey{}, true)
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
	left := r.cfg.RequestTimeout - r.cfg.Now().Sub(began)
	if isWrite {
		left += r.cfg.Slack() // the range may be busy with a large write
	}
	if left <= 0 {
		return ErrTimeout
	}
	timing := stages.StopwatchFrom(ctx)
	timing.Enter(stages.StageQueue)
	defer timing.Leave()
	bounded, cancel := background.WithTimeout(ctx, left)
	defer cancel()
	_, err := block(bounded, r, isWrite, func(t *task) (none struct{}, _ error) {
		return none, r.outages.wait(t, e, r.cfg.Responses.Identify(ctx))
	})
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return ErrTimeout
	}
	return err
}
