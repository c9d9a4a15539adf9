package transport

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
)

// pace spreads the bytes of snapshots over time. Safe for concurrent use.
type pace struct {
	budget *workbudget.Budget
	all    schedule
	// While fastRepairs reports true, repairs follow fast instead of all.
	fast        schedule
	fastRepairs func() bool
	// repairs counts those that have a stream.
	repairs atomic.Int64
}

// newPace returns the pace for a rate that an operator has set, which holds for repairs too, or for 0.
func newPace(rate int64, budget *workbudget.Budget, congested func() bool) *pace {
	return &pace{
		budget: budget, all: schedule{perSecond: cmp.Or(rate, DefaultSnapshotRate)}, fast: schedule{perSecond: defaultRepairRate},
		fastRepairs: func() bool { return rate == 0 && !congested() },
	}
}

// isLow reports whether a few streams use up the rate. With more of them, each could pause for longer than its
// receiver waits.
func (p *pace) isLow() bool { return p.all.perSecond < DefaultSnapshotRate }

// rest charges the time in which a chunk was read, and returns how long its snapshot must rest.
func (p *pace) rest(worked time.Duration, u Urgency) time.Duration {
	if !u.Repair && !u.now() {
		return p.budget.ChargeDeferrable(worked)
	}
	p.budget.Repairing()
	if u.now() {
		return 0
	}
	// With a small quota, it would rest longer than a move. So the repairs together always get two thirds of a core.
	streams := time.Duration(max(p.repairs.Load(), 2))
	return min(p.budget.ChargeAwaited(worked), worked*streams*3/2-worked)
}

// waitUnless waits for at least rest and until n more bytes may go, or until their snapshot is urgent.
func (p *pace) waitUnless(ctx context.Context, n int, rest time.Duration, u Urgency) error {
	now, s := time.Now(), &p.all
	if u.Repair && p.fastRepairs() {
		s = &p.fast
	}
	background.RuntimeOf(ctx).Receive(ctx, u.Begun, max(s.reserve(now, n).Sub(now), rest))
	return ctx.Err()
}

// schedule lets bytes through at a rate. Safe for concurrent use.
type schedule struct {
	perSecond int64

	mu   sync.Mutex
	free time.Time // when what was let through so far has had its time
}

// reserve returns when n more bytes may go.
func (s *schedule) reserve(now time.Time, n int) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.free.Before(now) {
		s.free = now
	}
	at := s.free
	s.free = at.Add(time.Duration(float64(n) / float64(s.perSecond) * float64(time.Second)))
	return at
}
