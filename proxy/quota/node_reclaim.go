package quota

import (
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// reclaimPatience is how long all puts together wait for one call of NodeConfig.RequestReclaim.
const reclaimPatience = 2 * time.Second

// reclaimer lets puts share one request to free space, which none of their deadlines interrupts.
type reclaimer struct {
	running atomic.Bool
	done    background.Signal
	// deadline ends the waits for the running call. Only the head of Node.measuring uses it.
	deadline time.Time
}

func (r *reclaimer) finish() {
	r.running.Store(false)
	r.done.Notify()
}

// await begins a call unless one is running, and waits for its end, its deadline or the timeout.
func (r *reclaimer) await(t *background.Task, timeout time.Duration, request func(done func())) {
	if r.running.CompareAndSwap(false, true) {
		r.deadline = t.Now().Add(reclaimPatience)
		request(r.finish)
	}
	left := t.Countdown(min(timeout, r.deadline.Sub(t.Now())))
	for r.running.Load() {
		if wait := left(); wait <= 0 || !t.Wait(&r.done, wait) {
			return
		}
	}
}
