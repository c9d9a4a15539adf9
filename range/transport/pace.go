package transport

import (
	"context"
	"sync"
	"time"
)

const (
	// lateWakeUp is how much a timer must overshoot to show that the machine is short of CPU.
	lateWakeUp = 2 * time.Millisecond
	// minWait makes every chunk take a sample of that.
	minWait = 100 * time.Microsecond
	// The pace slows by slowDown after a late wake-up, and recovers by speedUp after any other. So
	// it settles where about one wake-up in forty is late.
	slowDown, speedUp = 1.5, 1.01
	// maxSlowness keeps moves going on a machine that is always busy.
	maxSlowness = 8
	// maxExtraWait keeps the pauses of a very low rate below snapshotSilence.
	maxExtraWait = 10 * time.Second
)

// pace spreads bytes over time. It slows moves down while the machine is short of CPU, because clients
// then wait for a core too. Safe for concurrent use.
type pace struct {
	perSecond int64

	mu   sync.Mutex
	free time.Time // when what was let through so far has had its time
	// slowness divides perSecond, if it is above 1.
	slowness float64
}

// waitUnless waits until n more bytes may go, or until their snapshot is urgent.
func (p *pace) waitUnless(ctx context.Context, n int, u Urgency) error {
	now := time.Now()
	d := max(p.reserve(now, n, u.Repair).Sub(now), minWait)
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		p.wokeUp(time.Since(now) - d)
		return nil
	case <-u.Begun:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reserve returns when n more bytes may go.
func (p *pace) reserve(now time.Time, n int, repair bool) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.free.Before(now) {
		p.free = now
	}
	at := p.free
	share := float64(n) / float64(p.perSecond) * float64(time.Second)
	p.free = at.Add(time.Duration(share))
	if !repair {
		p.free = p.free.Add(min(time.Duration(share*max(p.slowness-1, 0)), maxExtraWait))
	}
	return at
}

func (p *pace) wokeUp(late time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if late >= lateWakeUp {
		p.slowness = min(max(p.slowness, 1)*slowDown, maxSlowness)
	} else {
		p.slowness = max(p.slowness/speedUp, 1)
	}
}
