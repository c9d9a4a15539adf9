package router

import (
	"container/list"
	"fmt"
	"iter"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// Exec runs f, which may take its time: on another goroutine, or inline in the simulation. It does not
// wait for f. A request has at most one f outstanding.
type Exec func(f func())

// start runs a request for a caller who does not wait, up to its first wait. done gets its result,
// unless cancel is called before.
func start[T any](r *Router, exec Exec, request func(*task) (T, error), done func(T, error)) (cancel func()) {
	var cancelled atomic.Bool
	t := r.coroutines.newTask(exec, func(t *task) {
		if value, err := request(t); !cancelled.Load() {
			done(value, err)
		}
	})
	t.wake()
	return func() {
		cancelled.Store(true)
		t.end(ErrCanceled)
	}
}

// coroutine is the thread of a request without a goroutine of its own. Whoever wakes it runs it up to
// its next wait, so an answer costs no scheduling, and the simulation decides the order of all steps.
type coroutine struct {
	task    task
	request func(*task)
	exec    Exec
	of      *coroutines
	stack   *stack
	place   *list.Element

	mu    sync.Mutex
	state coroutineState
	// woken records a wake while it runs, and offloaded says that exec has resumed it.
	woken, offloaded bool
}

type coroutineState int

const (
	parked coroutineState = iota
	running
	// queued: it waits for exec, and only the end of its task resumes it earlier.
	queued
	returned
)

func (c *coroutine) park() error {
	c.stack.yield(parked)
	return nil
}

func (c *coroutine) leaveWorker() {
	if !c.offloaded && c.task.ended.Load() == nil {
		c.stack.yield(queued)
	}
}

func (c *coroutine) wake() { c.resumeIf(parked) }

// resumeIf runs the coroutine until it has to wait, if it is in the given state or its task has ended.
// If it runs already, whoever runs it notices the wake.
func (c *coroutine) resumeIf(from coroutineState) {
	c.mu.Lock()
	c.woken = true
	for due := c.state == from; due || c.waitsInVainLocked(); due = c.state == parked && c.woken {
		c.state, c.woken, c.offloaded = running, false, from == queued
		c.mu.Unlock()
		state, _ := c.stack.next()
		if state == returned {
			c.of.retire(c)
		}
		c.mu.Lock()
		if c.state = state; state == queued && !c.waitsInVainLocked() {
			c.mu.Unlock()
			c.exec(func() { c.resumeIf(queued) })
			return
		}
	}
	c.mu.Unlock()
}

func (c *coroutine) waitsInVainLocked() bool {
	return (c.state == parked || c.state == queued) && c.task.ended.Load() != nil
}

// stack runs one coroutine after the other, because a new one would grow again for each request.
type stack struct {
	user  *coroutine
	next  func() (coroutineState, bool)
	yield func(coroutineState) bool
	free  func()
}

func newStack() *stack {
	s := &stack{}
	s.next, s.free = iter.Pull(func(yield func(coroutineState) bool) {
		defer func() {
			// The panic continues in resumeIf, whose stack does not show the request.
			if p := recover(); p != nil {
				panic(fmt.Sprintf("%v\n\nin a request:\n%s", p, debug.Stack()))
			}
		}()
		s.yield = yield
		for reused := true; reused; reused = yield(returned) {
			s.user.request(&s.user.task)
		}
	})
	return s
}

// maxIdleStacks is about the requests that one frame from another node starts.
const maxIdleStacks = 128

// coroutines are those of one router. The zero value is ready for use.
type coroutines struct {
	mu sync.Mutex
	// live has the *task of each that has not returned, in the order of their start.
	live    list.List
	idle    []*stack
	stopped bool
}

// newTask returns a task that begins to run request when it is first woken.
func (p *coroutines) newTask(exec Exec, request func(*task)) *task {
	c := &coroutine{request: request, exec: exec, of: p}
	c.task.thread = c
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.idle); n > 0 {
		c.stack, p.idle = p.idle[n-1], p.idle[:n-1]
	} else {
		c.stack = newStack()
	}
	if p.stopped {
		c.task.ended.Store(&ErrStopped)
	}
	c.stack.user, c.place = c, p.live.PushBack(&c.task)
	return &c.task
}

// retire takes back the stack of a coroutine that has returned.
func (p *coroutines) retire(c *coroutine) {
	s := c.stack
	s.user, c.stack, c.request = nil, nil, nil
	p.mu.Lock()
	defer p.mu.Unlock()
	p.live.Remove(c.place)
	if p.stopped || len(p.idle) == maxIdleStacks {
		s.free()
	} else {
		p.idle = append(p.idle, s)
	}
}

// tasks returns those that have not returned.
func (p *coroutines) tasks() []*task {
	p.mu.Lock()
	defer p.mu.Unlock()
	return valuesOf[*task](&p.live)
}

// stop ends all tasks with ErrStopped, now and later, and frees the stacks.
func (p *coroutines) stop() {
	p.mu.Lock()
	for _, s := range p.idle {
		s.free()
	}
	p.idle, p.stopped = nil, true
	p.mu.Unlock()
	for _, t := range p.tasks() {
		t.end(ErrStopped)
	}
}
