package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// conditions are what handlers wait for. A channel cannot wake a coroutine, so the world looks before each step.
type conditions struct{ pending []*condition }

type condition struct {
	holds func() bool
	then  func()
	over  bool
}

// when calls then once, unless stop is called first.
func (all *conditions) when(holds func() bool, then func()) (stop func()) {
	c := &condition{holds: holds, then: then}
	all.pending = append(all.pending, c)
	return func() { c.over = true }
}

func (all *conditions) check() {
	for _, c := range all.pending {
		if !c.over && c.holds() {
			c.over = true
			c.then()
		}
	}
	all.pending = slices.DeleteFunc(all.pending, func(c *condition) bool { return c.over })
}

// handlerRuntime implements background.RequestRuntime on the coroutines of one process.
type handlerRuntime struct {
	*taskRuntime
	conditions *conditions
	// lasts ends with the process.
	lasts context.Context
	end   context.CancelFunc
}

func newHandlerRuntime(tasks *taskRuntime, c *conditions) *handlerRuntime {
	r := &handlerRuntime{taskRuntime: tasks, conditions: c}
	r.lasts, r.end = context.WithCancel(context.WithValue(context.Background(), background.RuntimeKey{}, r))
	return r
}

func (r *handlerRuntime) Background() context.Context { return r.lasts }

func (r *handlerRuntime) Go(f func()) { r.group.Exec(f) }

func (r *handlerRuntime) AfterEnd(ctx context.Context, f func()) (stop func()) {
	return r.conditions.when(func() bool { return ctx.Err() != nil }, f)
}

func (r *handlerRuntime) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := r.After(d, func() { cancel(context.DeadlineExceeded) })
	return ctx, func() { stop(); cancel(nil) }
}

func (r *handlerRuntime) Receive(ctx context.Context, from <-chan struct{}, timeout time.Duration) (received bool) {
	try := func() bool {
		select {
		case <-from:
			received = true
		default:
		}
		return received
	}
	if !try() {
		var wake background.Signal
		defer r.conditions.when(try, wake.Notify)()
		r.Run(ctx, func(t *background.Task) { t.Wait(&wake, timeout) })
	}
	return received
}

// Run lends the caller's coroutine to the task.
func (r *handlerRuntime) Run(ctx context.Context, f func(*background.Task)) {
	lent := &lentThread{taskRuntime: r.taskRuntime, coroutine: r.running, ctx: ctx}
	lent.borrower = background.NewGroup(lent)
	lent.borrower.Go(f)
	defer r.AfterEnd(ctx, lent.Unpark)()
	lent.task(lent)
}

// lentThread is the runtime and the thread of a group with one task, which stops when a context ends.
type lentThread struct {
	*taskRuntime
	*coroutine
	ctx      context.Context
	borrower *background.Group
	task     func(background.Thread)
}

func (l *lentThread) Go(f func(background.Thread)) background.Thread {
	l.task = f
	return l
}

func (l *lentThread) Park(timeout time.Duration) (timedOut bool) {
	if l.ctx.Err() == nil {
		timedOut = l.coroutine.Park(timeout)
	}
	if l.ctx.Err() != nil {
		l.borrower.Stop()
	}
	return timedOut
}
