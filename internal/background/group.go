// Package background runs a node's background work. It is the one seam for time and goroutines:
// on a server a task is a goroutine on the system clock, and in the simulation it is a coroutine
// that the seed schedules on a simulated clock.
//
// A task is sequential code with three rules:
//
//   - It waits for time, for other tasks and for other nodes only through [Task.Sleep],
//     [Task.Wait] and [Await]. It may block on the local disk.
//   - It holds no lock while it waits.
//   - It returns when a wait reports that its group has stopped.
//
// waits*.go is the same seam for code that has a request's context and no task, and turn.go has the lock that
// either may hold while it waits.
//
// The package must never know what a task does or waits for.
package background

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background/beat"
)

// Group is a set of tasks that stop together.
type Group struct {
	runtime Runtime
	grid    beat.Grid
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu sync.Mutex
	// threads are those of the running tasks, in the order in which they started.
	threads list.List
}

// NewGroup returns an empty group on a runtime.
func NewGroup(runtime Runtime) *Group {
	ctx, cancel := context.WithCancel(context.Background())
	return &Group{runtime: runtime, grid: beat.NewGrid(runtime.Now()), ctx: ctx, cancel: cancel}
}

// Grid returns the grid of the group's periodic work, for such work outside it.
func (g *Group) Grid() beat.Grid { return g.grid }

// Now returns the time on the group's clock.
func (g *Group) Now() time.Time { return g.runtime.Now() }

// After calls f when d has passed, unless stop is called or the group stops first. f must not
// wait, and Wait does not wait for it.
func (g *Group) After(d time.Duration, f func()) (stop func()) {
	return g.runtime.After(d, func() {
		if g.ctx.Err() == nil {
			f()
		}
	})
}

// Go starts a task. It does nothing once the group has stopped.
func (g *Group) Go(f func(*Task)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ctx.Err() != nil {
		return
	}
	g.running.Add(1)
	var entry *list.Element
	entry = g.threads.PushBack(g.runtime.Go(func(thread Thread) {
		defer g.running.Done()
		defer func() {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.threads.Remove(entry)
		}()
		f(&Task{group: g, thread: thread})
	}))
}

// GoChecked starts a task that may fail, and tells failed of its error unless the group has
// stopped.
func (g *Group) GoChecked(run func(*Task) error, failed func(error)) {
	g.Go(func(t *Task) {
		if err := run(t); err != nil && !t.Stopped() {
			failed(err)
		}
	})
}

// Exec runs f as a task that never waits. It fits the exec argument of the router's calls.
func (g *Group) Exec(f func()) { g.Go(func(*Task) { f() }) }

// Every starts a task that calls f once per interval, first after one interval, or up to 100 ms later
// so that it wakes with the group's other such tasks. As with a time.Ticker, calls that fall due
// while f runs collapse into one.
func (g *Group) Every(interval time.Duration, f func(*Task)) {
	due := g.grid.Beat(g.Now(), interval)
	g.Go(func(t *Task) {
		for t.Sleep(due.Next().Sub(g.Now())) {
			due.Advance(g.Now())
			f(t)
		}
	})
}

// Stop ends the waits of all tasks, now and later. It does not block, so a task may call it.
func (g *Group) Stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cancel()
	for e := g.threads.Front(); e != nil; e = e.Next() {
		e.Value.(Thread).Unpark()
	}
}

// Wait returns when all tasks of a stopped group have returned. A task must not call it.
func (g *Group) Wait() { g.running.Wait() }
