package peernet

import (
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/range/peernet/route"
)

const (
	// Each peersPerLag peers beyond the first ones add the lag to a tick once more, up to maxLags times.
	peersPerLag, maxLags = 4, 6
	// lagDecay is the part of the lag, one in so many, that each timely tick forgets.
	lagDecay = 32
)

// lag lengthens the ticks of a node that is short of CPU. Such a node takes slow peers for cut
// links, and the probes and relays that follow make all nodes slower still. That grows with the
// square of their number, so only large clusters need it.
type lag struct {
	// worst is the largest recent lateness of the timer. It belongs to observe.
	worst time.Duration
	added atomic.Int64
}

// observe takes how late the timer of a tick was.
func (l *lag) observe(late, tick time.Duration, peers int) {
	limit := route.TicksPerElection * tick
	l.worst = min(max(late, l.worst-l.worst/lagDecay), limit)
	l.added.Store(int64(min(l.worst*time.Duration(min((peers-1)/peersPerLag, maxLags)), limit).Truncate(tick)))
}

// extra returns what is added to each tick. It is safe for concurrent use.
func (l *lag) extra() time.Duration { return time.Duration(l.added.Load()) }
