package peernet

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxPatience bounds the doublings of a peer's timeouts.
	maxPatience = 4
	// patienceHalfLife is the time after which one doubling is forgotten.
	patienceHalfLife = 30 * time.Second
)

// patience is exponential back-off for the timeouts of TLS connections to one peer. Their
// replacements cost both nodes a handshake, so with fixed timeouts, nodes that are short of CPU
// would spend all of it on handshakes that they abandon. The zero value is ready for use.
type patience struct {
	// handshakes counts those that have begun.
	handshakes atomic.Uint64
	mu         struct {
		sync.Mutex
		doublings int
		raised    time.Time
	}
}

// doublings returns how often timeouts are doubled now.
func (p *patience) doublings() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.doublingsLocked()
}

func (p *patience) doublingsLocked() int {
	return max(p.mu.doublings-int(time.Since(p.mu.raised)/patienceHalfLife), 0)
}

// timedOut records that so many doublings were too few. Concurrent timeouts count once.
func (p *patience) timedOut(doublings int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.doublings = max(p.doublingsLocked(), min(doublings+1, maxPatience))
	p.mu.raised = time.Now()
}

// limit bounds a dial. If that times out after a handshake has begun, later ones get more time.
func (p *patience) limit(ctx context.Context, base time.Duration) (context.Context, context.CancelFunc) {
	doublings := p.doublings()
	handshakes := p.handshakes.Load()
	deadline := time.Now().Add(base << doublings)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	return ctx, func() {
		cancel()
		if !time.Now().Before(deadline) && p.handshakes.Load() > handshakes {
			p.timedOut(doublings)
		}
	}
}

// DialPatiently is Dial for a caller that does not try again. It retries, at most so many times, while
// TLS connections time out and so earn a longer timeout.
func (n *Network) DialPatiently(ctx context.Context, node uint64, retries int) (net.Conn, error) {
	p, err := n.peer(node)
	if err != nil {
		return nil, err
	}
	for ; ; retries-- {
		before := p.patience.doublings()
		conn, err := n.Dial(ctx, node)
		if err == nil || retries == 0 || ctx.Err() != nil || p.patience.doublings() <= before {
			return conn, err
		}
	}
}
