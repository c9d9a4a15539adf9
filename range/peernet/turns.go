package peernet

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/range/peernet/route"
)

const (
	// maxTurns is how many TLS dials a node has in flight.
	maxTurns = 4
	// A turn lasts for one part in turnsPerTick of a tick, plus the lag. Once its handshake has
	// begun, it lasts handshakeTurns times as long again.
	turnsPerTick, handshakeTurns = 5, 4
	// Each peersPerLag peers beyond the first ones add the wait for the CPU to a tick once more, up to maxLags times.
	peersPerLag, maxLags = 4, 6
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
	length := func() time.Duration { return n.tick/turnsPerTick + n.lag() }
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

// lag returns what lengthens the ticks of a node that is short of CPU. Such a node takes slow peers for cut
// links, and the probes and relays that follow make all nodes slower still. That grows with the
// square of their number, so only large clusters need it.
func (n *Network) lag() time.Duration {
	lags := min((n.peerCount.Load()-1)/peersPerLag, maxLags)
	return min(time.Duration(lags)*n.cfg.Meter.LongestCPUWait(), route.TicksPerElection*n.tick).Truncate(n.tick)
}

// tickDelay returns what is added to a tick of the route table. A node that is short of CPU must not take
// the peers that it has yet to dial for cut links: each relayed connection costs three more handshakes.
func (n *Network) tickDelay() time.Duration {
	extra := n.lag()
	if n.turns.waiting.Load() > 0 {
		return extra * maxTickDelays
	}
	return extra
}

// maxTickDelays bounds tickDelay, in multiples of the lag.
const maxTickDelays = 16
