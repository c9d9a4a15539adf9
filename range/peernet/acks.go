package peernet

import (
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/background/beat"
)

// A notice stands in the position field of a segment without payload.
// Its low 32 bits are the microseconds within which the sender wants its bytes acknowledged. By sending
// one, it promises to do the same.
const (
	noticeFlag = 1 << 63
	// recallFlag asks the dialler for a new carrier.
	recallFlag = 1 << 62
)

// delayedAck acknowledges received bytes in time if no outgoing segment does. It is safe for
// concurrent use.
type delayedAck struct {
	send func()
	grid beat.Grid
	// delay is that of the other end's notice, or 0 before it. The two ends may have different
	// election timeouts.
	delay atomic.Int64
	// due is the deadline as an uptime, or 0 if nothing is owed.
	due   atomic.Int64
	armed atomic.Bool
}

// owe notes that bytes have arrived.
func (a *delayedAck) owe() {
	if delay := a.delay.Load(); delay != 0 && a.due.Load() == 0 {
		a.due.Store(int64(background.Uptime()) + delay)
		a.arm(time.Duration(delay))
	}
}

// settle notes that nothing is owed. The timer keeps running, so a busy session seldom touches it.
func (a *delayedAck) settle() { a.due.Store(0) }

// arm starts the timer unless it runs. Most timers find nothing owed, so they first look on the grid,
// when the node is awake anyway.
func (a *delayedAck) arm(after time.Duration) {
	if !a.armed.Swap(true) {
		time.AfterFunc(a.grid.Early(time.Now(), after), a.expire)
	}
}

func (a *delayedAck) expire() {
	a.armed.Store(false)
	due := time.Duration(a.due.Load())
	if due == 0 {
		return
	}
	if left := due - background.Uptime(); left > 0 {
		a.arm(left)
	} else {
		a.send()
	}
}
