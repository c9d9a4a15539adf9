package transport

import (
	"context"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
)

// pace spreads the bytes of snapshots over time. Safe for concurrent use.
type pace struct {
	perSecond int64
	budget    *workbudget.Budget

	mu   sync.Mutex
	free time.Time // when what was let through so far has had its time
}

// rest charges the time in which a chunk was read, and returns how long its snapshot must rest.
func (p *pace) rest(worked time.Duration, u Urgency) time.Duration {
	if !u.Repair && !u.now() {
		return p.budget.ChargeDeferrable(worked)
	}
	p.budget.Repairing()
	if u.now() {
		return 0
	}
	return min(p.budget.ChargeAwaited(worked), 2*worked) // With a small quota, it would rest longer than a move.
}

// waitUnless waits for at least rest and until n more bytes may go, or until their snapshot is urgent.
func (p *pace) waitUnless(ctx context.Context, n int, rest time.Duration, u Urgency) error {
	now := time.Now()
	background.RuntimeOf(ctx).Receive(ctx, u.Begun, max(p.reserve(now, n).Sub(now), rest))
	return ctx.Err()
}

// reserve returns when n more bytes may go.
func (p *pace) reserve(now time.Time, n int) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.free.Before(now) {
		p.free = now
	}
	at := p.free
	p.free = at.Add(time.Duration(float64(n) / float64(p.perSecond) * float64(time.Second)))
	return at
}
