package quota

import (
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// reclaimPatience is how long all puts together wait for one call of NodeConfig.RequestReclaim.
const reclaimPatience = 2 * time.Second

// reclaim lets puts share one request to free space, which none of their deadlines interrupts. It begins a call
// unless one is running, and waits for its end, its deadline or the timeout.
func (q *Node) reclaim(t *background.Task, timeout time.Duration) {
	if q.reclaiming.CompareAndSwap(false, true) {
		q.reclaimDeadline = t.Now().Add(reclaimPatience)
		q.cfg.RequestReclaim(func() {
			q.reclaiming.Store(false)
			q.changed.Notify()
		})
	}
	q.await(t, min(timeout, q.reclaimDeadline.Sub(t.Now())), func() bool { return !q.reclaiming.Load() })
}
