package integrity

import (
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/background/pacing"
)

const (
	// slice is how long a scan works before it rests, at its next opportunity.
	slice = 500 * time.Microsecond
	// minShare of a core leaves the rest of 2% to wake-ups and garbage collection.
	minShare = 1.0 / 62
	// A slice that takes more than longSlice has mostly waited for the disk or for a core, which costs
	// waitDiscount times less than work does.
	longSlice, waitDiscount = 4 * slice, 8
	// maxCost keeps a disk stall or a suspended process from stopping the scrub for long.
	maxCost = 250 * time.Millisecond
	// messageCost stands for the calls around a scan, which other threads handle.
	messageCost = 300 * time.Microsecond
)

// ScrubBudget holds all of a node's background scans together to a share of one core. It is safe for
// concurrent use.
type ScrubBudget struct {
	// Quota is the CPU quota in cores. Below one, all shares are of that instead of a core. 0 means none.
	Quota float64
	// Yield charges work to the budget of the node, and returns the least rest after it. A Pace requires it.
	Yield func(worked time.Duration) time.Duration

	mu struct {
		sync.Mutex
		// paidAt is when the work so far is paid for.
		paidAt time.Time
		spent  time.Duration
		// share of a core counts if it is above the least.
		share float64
	}
}

// Spent returns the cost of all work so far.
func (b *ScrubBudget) Spent() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.spent
}

// ofCore turns a share of what the process may use of one core into a share of the core.
func (b *ScrubBudget) ofCore(share float64) float64 {
	if b.Quota > 0 {
		return share * min(b.Quota, 1)
	}
	return share
}

func (b *ScrubBudget) setShare(share float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.share = share
}

// charge books work that began at some time, and returns when its scan may go on.
func (b *ScrubBudget) charge(began time.Time, cost time.Duration) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.paidAt.Before(began) {
		b.mu.paidAt = began
	}
	b.mu.spent += cost
	b.mu.paidAt = b.mu.paidAt.Add(time.Duration(float64(cost) / max(b.mu.share, b.ofCore(minShare))))
	return b.mu.paidAt
}

// Pace returns the pace of a scan that begins now. After each slice it charges the budget, and sleeps until that
// allows the next. end pays for the last one.
func (b *ScrubBudget) Pace(t *background.Task) (pace *pacing.Pacer, end func()) {
	pay := func(worked, extra time.Duration) {
		now, cost := t.Now(), min(worked, longSlice+worked/waitDiscount)
		rest := b.charge(now.Add(-worked), min(cost, maxCost)+extra).Sub(now)
		t.Sleep(max(rest, b.Yield(cost)))
	}
	pace = pacing.NewPacer(slice, t.Now, func(worked time.Duration) { pay(worked, 0) })
	return pace, func() { pay(pace.Worked(), messageCost) }
}
