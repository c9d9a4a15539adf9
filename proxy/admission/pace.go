package admission

import (
	"math"
	"time"
)

// pace says when a client's requests may take their turn in the queue. Until then, those of others pass them.
type pace uint8

const (
	// free requests always may.
	free pace = iota
	// byAnswers is for the writes of an embedded server's host, which expects a burst to wait as it does in etcd. They
	// may go while few are unanswered, so that no range's leader rejects them and none times out on a slow machine.
	byAnswers
	// oneAtATime is for a tenant's heavy calls while other tenants use the server. Fair turns do not suffice: a
	// neighbour that is next in line would still always find one running.
	oneAtATime
)

const (
	// The host may have between so many small writes unanswered. A range's leader holds 5,000.
	minHostWrites, maxHostWrites = 256, 2048
	// minUnanswered requests fit even while the link is full.
	minUnanswered = 8
	// A heavy call is followed by a rest of restFactor times its duration. Both end after stuckAfter.
	restFactor = 7
	// sharedFor is how long a server counts as shared after two tenants have used it.
	sharedFor = 2 * time.Second
)

// paceOf notes the tenant of a request, and returns its pace.
func (c *Controller) paceOf(r *Request, now time.Duration) pace {
	if r.Tenant && r.Client.Principal != c.lastTenant {
		if c.lastTenant != "" {
			c.sharedUntil = now + sharedFor
		}
		c.lastTenant = r.Client.Principal
	}
	switch {
	case r.Tenant && r.Heavy && now < c.sharedUntil:
		return oneAtATime
	case r.Origin != Remote && !r.Spared && (r.lane == Write || r.lane == BulkWrite):
		return byAnswers
	}
	return free
}

// mayGo reports whether a sender may take its turn in a lane.
func (c *Controller) mayGo(l *lane, s sender) bool {
	switch s.pace {
	case byAnswers:
		limit := max(int64(l.unanswered.served), minHostWrites*requestCost)
		return l.unanswered.hostCost < min(limit, maxHostWrites*requestCost, c.cfg.MaxBytes/4)
	case oneAtATime:
		return l.heavy[s.principal] == nil
	}
	return true
}

// endRestAfter lets the tenant of a heavy call start its next one after a time, unless it already has.
func (c *Controller) endRestAfter(d time.Duration, t *Ticket) {
	c.cfg.After(d, func() {
		c.update(&c.lanes[t.lane], func(l *lane, _ time.Duration) {
			if l.heavy[t.Client.Principal] == t {
				delete(l.heavy, t.Client.Principal)
			}
		})
	})
}

// unanswered counts a lane's admitted requests, the stuck ones included. That bounds them where a window cannot: on a
// full link or a slow machine, even the lowest window can take so long that every request counts as stuck.
type unanswered struct {
	requests int
	// hostCost is the part of cost whose pace is byAnswers.
	cost, hostCost int64
	// served is the cost of the answered requests, decayed over horizon up to the time at. By Little's
	// law it exceeds cost while requests take less than horizon.
	served      float64
	horizon, at time.Duration
}

// add counts a ticket with a sign of 1, and forgets it with -1.
func (u *unanswered) add(t *Ticket, sign int) {
	u.requests += sign
	u.cost += int64(sign) * t.cost
	if t.pace == byAnswers {
		u.hostCost += int64(sign) * t.cost
	}
}

// servesInTime reports whether one more request would be answered within the horizon.
func (u *unanswered) servesInTime(t *Ticket) bool {
	return u.requests < minUnanswered || float64(u.cost+t.cost) <= u.served
}

// answered takes the end of a request. One that was abandoned, or has failed slowly, shows no capacity.
func (u *unanswered) answered(now time.Duration, t *Ticket, served bool) {
	u.served *= math.Exp(-float64(now-u.at) / float64(u.horizon))
	u.at = now
	if served || !t.abandoned && now-t.since < u.horizon {
		u.served += float64(t.cost)
	}
}
