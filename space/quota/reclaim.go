package quota

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/background"
)

// reclaimPatience is how long all puts together wait for one call of Config.Reclaim.
const reclaimPatience = 2 * time.Second

// reclaimer calls Config.Reclaim in a task of its own, so that no put's deadline interrupts it.
type reclaimer struct {
	running      atomic.Bool
	wanted, done background.Signal
	// deadline ends the waits for the running call. Only the head of Quota.measuring uses it.
	deadline time.Time
}

// run calls reclaim whenever await asks for it, until the task stops.
func (r *reclaimer) run(t *background.Task, reclaim func(context.Context)) {
	for t.Wait(&r.wanted, background.Forever) {
		reclaim(t.Context())
		r.running.Store(false)
		r.done.Notify()
	}
}

// await begins a call unless one is running, and waits for its end, its deadline or the timeout.
func (r *reclaimer) await(t *background.Task, timeout time.Duration) {
	if r.running.CompareAndSwap(false, true) {
		r.deadline = t.Now().Add(reclaimPatience)
		r.wanted.Notify()
	}
	left := t.Countdown(min(timeout, r.deadline.Sub(t.Now())))
	for r.running.Load() {
		if wait := left(); wait <= 0 || !t.Wait(&r.done, wait) {
			return
		}
	}
}
