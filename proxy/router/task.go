package router

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"
)

// task is the thread of control of one request. A request is sequential code that waits for ranges,
// the sequencer and time only through its task, and holds no lock while it waits. Once the task has
// ended, no wait blocks any more: the request gives back what it holds, and returns.
//
// Only the request calls the methods, except for wake and end.
type task struct {
	thread
	// ended is the reason why the caller waits no longer, or nil.
	ended atomic.Pointer[error]
	// interruption is the function of unless, or nil.
	interruption func() error
}

// thread is what a task runs on: its caller's goroutine (blocking.go) or a coroutine (coroutine.go).
type thread interface {
	// park returns after the next wake, or at once after an earlier one. It may also return for
	// nothing. An error ends the task.
	park() error
	// wake may be called from anywhere, but not under a lock: it may run the task up to its next wait.
	// Its caller must not be locked to its thread, because Go then refuses to resume a coroutine.
	wake()
	// leaveWorker returns on a goroutine that may take its time, or when the task ends.
	leaveWorker()
}

// end makes all waits fail with err, now and later. Only the first reason counts.
func (t *task) end(err error) {
	t.ended.CompareAndSwap(nil, &err)
	t.wake()
}

// err returns why the task must not go on, or nil.
func (t *task) err() error {
	if err := t.ended.Load(); err != nil {
		return *err
	}
	if t.interruption != nil {
		return t.interruption()
	}
	return nil
}

// unless runs f, whose waits fail as soon as interruption returns an error. Whoever makes it do so
// wakes the task.
func (t *task) unless(interruption, f func() error) error {
	t.interruption = interruption
	defer func() { t.interruption = nil }()
	return f()
}

// wait returns when ready holds, or with the task's error. Whoever makes it hold wakes the task.
func (t *task) wait(ready func() bool) error {
	for !ready() {
		if err := t.err(); err != nil {
			return err
		}
		if err := t.park(); err != nil {
			t.end(err)
		}
	}
	return nil
}

// offload precedes work that may take long, such as an evaluation. An answer may have resumed the task
// on a range's worker, which must not wait for that work.
func (t *task) offload() error {
	t.leaveWorker()
	return t.err()
}

// alarm returns a flag that is set after d, when the task is woken too.
func (r *Router) alarm(t *task, d time.Duration) (rung *atomic.Bool, stop func()) {
	flag := new(atomic.Bool)
	return flag, r.cfg.After(d, func() {
		flag.Store(true)
		t.wake()
	})
}

// within runs f, whose waits fail with late once d has passed.
func (r *Router) within(t *task, d time.Duration, late error, f func() error) error {
	over, stop := r.alarm(t, d)
	defer stop()
	return t.unless(func() error {
		if over.Load() {
			return late
		}
		return nil
	}, f)
}

// repeater calls a function after a while, and again after each positive duration that it returns, until it is stopped.
type repeater struct {
	mu      sync.Mutex
	pending func()
	stopped bool
}

func (tm *repeater) set(r *Router, d time.Duration, f func() (again time.Duration)) {
	tm.mu.Lock()
	defer tm.mu.Unlock()
	if !tm.stopped {
		tm.pending = r.cfg.After(d, func() {
			if again := f(); again > 0 {
				tm.set(r, again, f)
			}
		})
	}
}

func (tm *repeater) stop() {
	tm.mu.Lock()
	defer tm.mu.Unlock()
	tm.stopped = true
	tm.pending()
}

// inbox carries answers from any goroutine to a task.
type inbox[T any] struct {
	t *task

	mu      sync.Mutex
	answers []T
	closed  bool
	// first is the room for the usual single answer.
	first [1]T
}

// put delivers an answer. It reports false if the inbox is closed: the caller must then give back
// whatever the answer brings.
func (b *inbox[T]) put(answer T) (delivered bool) {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return false
	}
	if len(b.answers) == 0 {
		b.answers = b.first[:0]
	}
	b.answers = append(b.answers, answer)
	b.mu.Unlock()
	b.t.wake()
	return true
}

// ready reports whether an answer has arrived, or none is wanted any more.
func (b *inbox[T]) ready() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.answers) > 0 || b.closed
}

// next waits for the oldest answer that has not been taken.
func (b *inbox[T]) next() (answer T, err error) {
	if err := b.t.wait(b.ready); err != nil {
		return answer, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	answer, b.answers = b.answers[0], b.answers[1:]
	return answer, nil
}

// close refuses further answers, and returns those that have not been taken.
func (b *inbox[T]) close() []T {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	return b.answers
}

// only waits for the first answer, and closes the inbox.
func (b *inbox[T]) only() (answer T, err error) {
	err = b.t.wait(b.ready)
	if answers := b.close(); len(answers) > 0 {
		return answers[0], nil
	}
	return answer, err
}

// result is what a call passes to its callback.
type result[T any] struct {
	value T
	err   error
}

// await makes a call and waits for its result. If the task must not go on, it returns the task's error,
// and makes no call or withdraws it. withdraw may be nil.
func await[T any](t *task, call func(done func(T, error)) (withdraw func())) (value T, err error) {
	if err := t.err(); err != nil {
		return value, err
	}
	results := &inbox[result[T]]{t: t}
	withdraw := call(func(value T, err error) { results.put(result[T]{value, err}) })
	res, err := results.only()
	if err == nil {
		return res.value, res.err
	}
	if withdraw != nil {
		withdraw()
	}
	return value, err
}

// valuesOf returns a copy of a list, for use after its lock is released.
func valuesOf[T any](l *list.List) (values []T) {
	for e := l.Front(); e != nil; e = e.Next() {
		values = append(values, e.Value.(T))
	}
	return values
}

func wakeAll(tasks []*task) {
	for _, t := range tasks {
		t.wake()
	}
}
