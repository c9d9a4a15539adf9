package peernet

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxTurns is how many TLS dials a node has in flight.
	maxTurns = 4
	// A turn lasts for one part in turnsPerTick of a tick, plus the lag. Once its handshake has
	// begun, it lasts handshakeTurns times as long again.
	turnsPerTick, handshakeTurns = 5, 4
)

// turns queues a node's TLS dials. All at once, their handshakes would share its CPU and end together, so
// in a large cluster none would meet any timeout.
type turns struct {
	taken   chan struct{} // has one element for each turn
	waiting atomic.Int32
}

// beginDial waits for a turn, and then starts the timeout of a dial to p. A dial that outlasts its turn
// continues beside the next, so silent peers delay the others little.
func (n *Network) beginDial(ctx context.Context, p *peer) (context.Context, context.CancelFunc) {
	if !n.endpointsOf(p)[0].secure {
		return p.patience.Limit(ctx, n.DialTimeout())
	}
	n.turns.waiting.Add(1)
	defer n.turns.waiting.Add(-1)
	select {
	case n.turns.taken <- struct{}{}:
	case <-ctx.Done():
		return ctx, func() {}
	}
	endTurn := sync.OnceFunc(func() { <-n.turns.taken })
	handshakes := p.patience.Handshakes.Load()
	length := func() time.Duration { return n.tick/turnsPerTick + n.lag.extra() }
	time.AfterFunc(length(), func() {
		if p.patience.Handshakes.Load() == handshakes {
			endTurn()
			return
		}
		time.AfterFunc(handshakeTurns*length(), endTurn)
	})
	ctx, cancel := p.patience.Limit(ctx, n.DialTimeout())
	return ctx, func() {
		cancel()
		endTurn()
	}
}

// tickDelay returns what is added to a tick of the route table. A node that is short of CPU must not take
// the peers that it has yet to dial for cut links: each relayed connection costs three more handshakes.
func (n *Network) tickDelay() time.Duration {
	extra := n.lag.extra()
	if n.turns.waiting.Load() > 0 {
		return extra * maxTickDelays
	}
	return extra
}

// maxTickDelays bounds tickDelay, in multiples of the lag.
const maxTickDelays = 16
