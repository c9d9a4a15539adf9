package router

import (
	"context"
	"errors"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// block runs a request on the caller's goroutine. Its task ends with ctx, the request timeout or the router.
func block[T any](ctx context.Context, r *Router, isWrite bool, request func(*task) (T, error)) (none T, _ error) {
	r.pending.Add(1)
	defer r.pending.Add(-1)
	if isWrite {
		r.pendingWrites.Add(1)
		defer r.pendingWrites.Add(-1)
	}
	c := r.newCaller(ctx, isWrite)
	defer c.recycle()
	select {
	case <-c.stopped:
		return none, ErrStopped
	default:
		return request(&task{thread: c})
	}
}

// caller is the thread of a request whose caller waits for it, as a gRPC handler does. It is reused,
// so a late answer may wake a later request, which then parks again.
type caller struct {
	r       *Router
	woken   chan struct{}
	timeout *time.Timer
	stopped <-chan struct{}

	ctx     context.Context
	isWrite bool
	// mayExtend is set until a write has had Config.Slack.
	mayExtend bool
}

func (r *Router) newCaller(ctx context.Context, isWrite bool) *caller {
	c, ok := r.callers.Get().(*caller)
	if ok {
		c.timeout.Reset(r.cfg.RequestTimeout)
	} else {
		stopped := r.stopped[r.callersMade.Add(1)%uint64(len(r.stopped))]
		c = &caller{r: r, woken: make(chan struct{}, 1), timeout: r.cfg.NewTimer(r.cfg.RequestTimeout), stopped: stopped}
	}
	c.ctx, c.isWrite, c.mayExtend = ctx, isWrite, isWrite
	return c
}

func (c *caller) recycle() {
	c.timeout.Stop()
	c.ctx = nil
	// An answer often arrives before anybody waits. Its signal would wake the next request for nothing.
	select {
	case <-c.woken:
	default:
	}
	c.r.callers.Put(c)
}

func (c *caller) park() error {
	select {
	case <-c.woken:
		return nil
	case <-c.ctx.Done():
		return leftError(c.ctx.Err(), c.isWrite)
	case <-c.timeout.C:
		if slack := c.r.cfg.Slack(); c.mayExtend && slack > 0 {
			c.mayExtend = false
			c.timeout.Reset(slack)
			return nil
		}
		return ErrTimeout
	case <-c.stopped:
		return ErrStopped
	}
}

func (c *caller) wake() { background.Wake(c.woken) }

func (c *caller) leaveWorker() {}

// leftError says that the client has left. etcd passes the context's own error through for a read
// (etcd/E2), and gives ErrCanceled or ErrTimeout for a write.
func leftError(err error, isWrite bool) error {
	if !isWrite {
		return err
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return ErrTimeout
	}
	return ErrCanceled
}
