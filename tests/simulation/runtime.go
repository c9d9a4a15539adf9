package simulation

import (
	"fmt"
	"iter"
	"runtime/debug"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// startTime is what every simulated clock shows when the world begins.
var startTime = time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)

// taskRuntime runs the background tasks of one process as coroutines. Each resumption is a timer
// of the world, so the seed decides what happens between two waits of a task.
type taskRuntime struct {
	clock clock
	now   func() time.Time
	// after sets a timer that waits while the process is paused and dies with it.
	after func(d time.Duration, f func()) (stop func())
	// delay returns how long a task that can run waits for a core. Nil: not at all.
	delay func() time.Duration
	// starvedFor returns for how much longer a task gets no core. Nil: all get one.
	starvedFor func(*coroutine) time.Duration
	// lag returns how late each resumption of a task is. Nil: none is.
	lag     func(*coroutine) time.Duration
	started int
	stopped bool
	group   *background.Group
	threads []*coroutine
	// running is the thread that has been resumed last.
	running *coroutine
	// handlers is nil unless the process forwards.
	handlers *handlerRuntime
}

func newTaskRuntime(c clock, after func(time.Duration, func()) (stop func())) *taskRuntime {
	r := &taskRuntime{clock: c, now: func() time.Time { return startTime.Add(c.elapsed()) }, after: after}
	r.group = background.NewGroup(r)
	return r
}

// newTasks returns the runtime of one life of a node, with its wall clock.
func (n *simNode) newTasks(life int) *taskRuntime {
	r := newTaskRuntime(n.clock, func(d time.Duration, f func()) func() { return n.afterIn(life, d, f) })
	r.now = n.now
	return r
}

func (r *taskRuntime) Now() time.Time { return r.now() }

func (r *taskRuntime) After(d time.Duration, f func()) (stop func()) { return r.after(d, f) }

func (r *taskRuntime) Go(f func(background.Thread)) background.Thread {
	r.started++
	c := &coroutine{runtime: r, number: r.started}
	c.next, _ = iter.Pull(func(yield func(struct{}) bool) {
		defer func() {
			// The panic continues in resume, whose stack does not show the task.
			if p := recover(); p != nil {
				panic(fmt.Sprintf("%v\n\nin a task:\n%s", p, debug.Stack()))
			}
		}()
		c.yield = yield
		f(c)
	})
	r.threads = append(r.threads, c)
	c.resumeAfter(0)
	return c
}

// stop ends the group and runs every task to its end. A task must not call it.
func (r *taskRuntime) stop() {
	r.stopped = true
	r.group.Stop()
	if r.handlers != nil {
		r.handlers.end()
	}
	for len(r.threads) > 0 {
		r.threads[0].resume()
	}
}

const maxSpin = 20 * time.Millisecond

// coroutine implements background.Thread.
type coroutine struct {
	runtime          *taskRuntime
	number           int
	next             func() (struct{}, bool)
	yield            func(struct{}) bool
	parked, unparked bool
	// runs is set between a resumption and the next wait.
	runs bool
	// work is what the task does. It is known once the task has waited.
	work   string
	waited bool
	// spin is how long its next wait of zero lasts.
	spin time.Duration
	// cancel withdraws the pending resumption. It is nil if there is none.
	cancel func()
}

func (c *coroutine) Park(timeout time.Duration) (timedOut bool) {
	if !c.waited {
		c.work, c.waited = callersWork(), true
	}
	// Work takes no simulated time, so a task that retries without a pause would stop the clock.
	if timeout == 0 {
		timeout, c.spin = c.spin, min(2*c.spin+time.Microsecond, maxSpin)
	} else {
		c.spin = 0
	}
	if !c.unparked {
		if timeout != background.Forever {
			c.resumeAfter(timeout)
		}
		c.parked = true
		c.yield(struct{}{})
	}
	timedOut = !c.unparked
	c.parked, c.unparked = false, false
	return timedOut
}

// block is a wait within a call, which Unpark does not end.
func (c *coroutine) block(d time.Duration) {
	c.resumeAfter(d)
	c.yield(struct{}{})
}

func (c *coroutine) Unpark() {
	if c.parked && !c.unparked {
		var delay time.Duration
		if c.runtime.delay != nil {
			delay = c.runtime.delay()
		}
		c.resumeAfter(delay)
	}
	c.unparked = true
}

func (c *coroutine) resumeAfter(d time.Duration) {
	c.withdraw()
	if lag := c.runtime.lag; lag != nil {
		d += lag(c)
	}
	// A timer that has fired may still be waiting for a paused process, where stop cannot reach it.
	withdrawn := false
	stop := c.runtime.after(d, func() {
		if !withdrawn {
			c.resumeUnlessStarved()
		}
	})
	c.cancel = func() { withdrawn = true; stop() }
}

func (c *coroutine) resumeUnlessStarved() {
	if starvedFor := c.runtime.starvedFor; starvedFor != nil && starvedFor(c) > 0 {
		c.resumeAfter(starvedFor(c))
		return
	}
	c.resume()
}

func (c *coroutine) withdraw() {
	if c.cancel != nil {
		c.cancel()
		c.cancel = nil
	}
}

func (c *coroutine) resume() {
	c.withdraw()
	c.runtime.clock.line.resumed++
	c.runtime.running = c
	c.runs = true
	_, parked := c.next()
	if c.runs = false; !parked {
		r := c.runtime
		r.threads = slices.DeleteFunc(r.threads, func(other *coroutine) bool { return other == c })
	}
}

// schedulingDelay is how long a task waits for a core. It only waits while there are faults.
func (w *world) schedulingDelay() time.Duration {
	if !w.opt.Faults {
		return 0
	}
	switch p := w.rng.IntN(16); {
	case p == 0:
		return w.upTo(300 * time.Millisecond)
	case p < 8:
		return w.upTo(20 * time.Millisecond)
	}
	return 0
}

// fire lets the next timer fire. After a task it usually goes on, so that idle tasks do not use
// up the steps of a run.
func (w *world) fire() {
	for {
		resumed := w.time.resumed
		if w.time.fire(); w.time.resumed == resumed || w.aimer.isDue() || w.rng.IntN(8) == 0 {
			return
		}
	}
}
