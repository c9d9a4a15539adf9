package background

import (
	"context"
	"sync/atomic"
	"time"
)

// Task is one running piece of background work. Only the task itself calls its methods.
type Task struct {
	group  *Group
	thread Thread
}

// Group returns the group of the task.
func (t *Task) Group() *Group { return t.group }

// Now returns the time on the group's clock.
func (t *Task) Now() time.Time { return t.group.Now() }

// Context ends when the group stops. It is for calls that block on the local disk.
func (t *Task) Context() context.Context { return t.group.ctx }

// Stopped reports whether the group has stopped.
func (t *Task) Stopped() bool { return t.group.ctx.Err() != nil }

// OnGrid shortens the pause of periodic work by up to 100 ms, so that it ends when the node wakes anyway.
func (t *Task) OnGrid(pause time.Duration) time.Duration { return t.group.grid.AlignAt(t.Now(), pause) }

// Sleep waits for d and reports whether the task should go on. With a d of zero or less it only
// lets other work run.
func (t *Task) Sleep(d time.Duration) bool {
	t.waitUntil(func() bool { return false }, d)
	return !t.Stopped()
}

// Wait waits until the signal is notified or the timeout passes, clears the signal, and reports
// whether the task should go on.
func (t *Task) Wait(s *Signal, timeout time.Duration) bool {
	s.waiter.Store(t)
	t.waitUntil(s.pending.Load, timeout)
	s.waiter.Store(nil)
	s.pending.Store(false)
	return !t.Stopped()
}

// waitUntil parks until ready holds, the timeout passes or the group stops.
func (t *Task) waitUntil(ready func() bool, timeout time.Duration) {
	began, left := t.Now(), timeout
	for !ready() && !t.Stopped() {
		if t.thread.Park(max(left, 0)) {
			return
		}
		if timeout != Forever {
			left = timeout - t.Now().Sub(began)
		}
	}
}

// Signal wakes one task. Notifications collapse into one, which lasts until the task's next Wait.
// The zero value is ready for use.
type Signal struct {
	pending atomic.Bool
	waiter  atomic.Pointer[Task]
}

// Notify may be called from anywhere, also under a lock. It does not block.
func (s *Signal) Notify() {
	if s.pending.Load() || s.pending.Swap(true) {
		return
	}
	if t := s.waiter.Load(); t != nil {
		t.thread.Unpark()
	}
}

// Await starts an asynchronous call and waits for the first result that it passes to done. After
// the timeout it returns context.DeadlineExceeded, and when the group stops context.Canceled. In
// both cases it calls cancel, unless that is nil.
func Await[T any](t *Task, timeout time.Duration, start func(done func(T, error)) (cancel func())) (T, error) {
	type result struct {
		value T
		err   error
	}
	var none T
	if t.Stopped() {
		return none, context.Canceled
	}
	var first atomic.Pointer[result]
	cancel := start(func(value T, err error) {
		if first.CompareAndSwap(nil, &result{value, err}) {
			t.thread.Unpark()
		}
	})
	t.waitUntil(func() bool { return first.Load() != nil }, timeout)
	if r := first.Load(); r != nil {
		return r.value, r.err
	}
	if cancel != nil {
		cancel()
	}
	if t.Stopped() {
		return none, context.Canceled
	}
	return none, context.DeadlineExceeded
}

// AwaitErr is Await for a call whose only result is an error.
func AwaitErr(t *Task, timeout time.Duration, start func(done func(error)) (cancel func())) error {
	_, err := Await(t, timeout, func(done func(struct{}, error)) func() {
		return start(func(err error) { done(struct{}{}, err) })
	})
	return err
}
