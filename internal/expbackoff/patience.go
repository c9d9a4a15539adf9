package expbackoff

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// The code in patience*.go is exponential back-off for the timeouts of TLS connections. A replacement costs both
// ends a handshake, so with fixed timeouts, nodes that are short of CPU would spend all of it on
// handshakes that they abandon.

const (
	// MaxDoublings bounds the doublings of a timeout.
	MaxDoublings = 4
	// PatienceHalfLife is the time after which one doubling is forgotten.
	PatienceHalfLife = 30 * time.Second
)

// Patience holds the back-off for one peer. The zero value is ready for use, and it is safe for concurrent use.
type Patience struct {
	// Handshakes counts those that have begun.
	Handshakes atomic.Uint64
	mu         struct {
		sync.Mutex
		doublings int
		raised    time.Time
	}
}

// Doublings returns how often timeouts are doubled now.
func (p *Patience) Doublings() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.doublingsLocked()
}

func (p *Patience) doublingsLocked() int {
	return max(p.mu.doublings-int(time.Since(p.mu.raised)/PatienceHalfLife), 0)
}

// TimedOut records that so many doublings were too few. Concurrent timeouts count once.
func (p *Patience) TimedOut(doublings int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.doublings = max(p.doublingsLocked(), min(doublings+1, MaxDoublings))
	p.mu.raised = time.Now()
}

// Limit bounds a dial. If that times out after a handshake has begun, later ones get more time.
func (p *Patience) Limit(ctx context.Context, base time.Duration) (context.Context, context.CancelFunc) {
	doublings := p.Doublings()
	handshakes := p.Handshakes.Load()
	deadline := time.Now().Add(base << doublings)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	return ctx, func() {
		cancel()
		if !time.Now().Before(deadline) && p.Handshakes.Load() > handshakes {
			p.TimedOut(doublings)
		}
	}
}

// LimitGreeting bounds the first call on a connection, whose failure closes it. If that times out, later ones get more time.
func (p *Patience) LimitGreeting(ctx context.Context, base time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := p.Limit(ctx, base)
	p.Handshakes.Add(1)
	return ctx, cancel
}
