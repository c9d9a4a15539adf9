package admission

import (
	"math"
	"time"
)

const (
	// A lane may have in flight what it serves in MaxWait divided by horizonDivisor.
	horizonDivisor = 3
	// minInFlight requests always fit.
	minInFlight = 8
)

// linkLimit bounds all that a lane has in flight while the node's link is congested. A window cannot:
// even its lowest limit may take so long to send that every request counts as stuck.
type linkLimit struct {
	// congested is nil for a lane without this bound.
	congested func() bool
	horizon   time.Duration
	// These count the running and the stuck requests, except those that have become scans.
	requests int
	cost     int64
	// served is the cost of the answered requests, decayed over horizon up to the time at. By Little's
	// law it exceeds cost while requests take less than horizon.
	served float64
	at     time.Duration
}

func (b *linkLimit) fits(t *Ticket) bool {
	if b.congested == nil || b.requests < minInFlight || t.Spared {
		return true
	}
	return float64(b.cost+t.cost) <= b.served || !b.congested()
}

func (b *linkLimit) enter(t *Ticket) {
	b.requests++
	b.cost += t.cost
}

// leave ignores a ticket that has left to become a scan.
func (b *linkLimit) leave(t *Ticket) {
	if !t.scanned {
		b.requests--
		b.cost -= t.cost
	}
}

// answered takes the end of a request. One that was abandoned, or has failed slowly, shows no capacity.
func (b *linkLimit) answered(now time.Duration, t *Ticket, served bool) {
	if b.horizon == 0 {
		return
	}
	b.served *= math.Exp(-float64(now-b.at) / float64(b.horizon))
	b.at = now
	if served || !t.abandoned && now-t.since < b.horizon {
		b.served += float64(t.cost)
	}
}
