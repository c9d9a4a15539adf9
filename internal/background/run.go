package background

import (
	"context"
	"time"
)

// Run runs f as a task on the system clock and returns when f and the tasks that it started have.
// Their group stops when ctx ends. It lets a gRPC handler call code that is written for tasks.
func Run(ctx context.Context, f func(*Task)) {
	g := NewGroup(System{})
	defer g.Stop()
	g.Go(f)
	defer context.AfterFunc(ctx, g.Stop)()
	g.running.Wait()
}

// Countdown returns a function that reports how much of a timeout is left, for a series of waits
// that share it.
func (t *Task) Countdown(timeout time.Duration) (left func() time.Duration) {
	began := t.Now()
	return func() time.Duration {
		if timeout == Forever {
			return Forever
		}
		return timeout - t.Now().Sub(began)
	}
}
