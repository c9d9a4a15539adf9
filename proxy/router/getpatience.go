package router

import (
	"sync/atomic"
	"time"
)

const (
	// A delegated get may take patienceFactor times the mean, in which each answer counts for one part in latencyMemory.
	patienceFactor = 4
	latencyMemory  = 16
	// At most maxImpatient gets fall back for slowness within nudgeAfter. In a sudden overload all are slow, before the mean shows it.
	maxImpatient = 16
)

// getPatience says how long a delegated get waits before it falls back. That follows the latency of all
// such gets, because falling back from nodes that are merely busy adds dearer reads to their queues.
// It is safe for concurrent use.
type getPatience struct{ meanLatency, impatient atomic.Int64 }

// limit returns the wait, which leaves the fallback half of the request's time.
func (p *getPatience) limit(requestTimeout time.Duration) time.Duration {
	return max(min(patienceFactor*time.Duration(p.meanLatency.Load()), requestTimeout/2), nudgeAfter)
}

// observe takes the latency of a get that had a limit. A late one counts as that, so one stuck node hardly moves the mean.
func (p *getPatience) observe(latency, limit time.Duration) {
	p.meanLatency.Add((int64(min(latency, limit)) - p.meanLatency.Load()) / latencyMemory)
}

// afterFunc is Config.After.
type afterFunc = func(time.Duration, func()) (stop func())

// slowGet is a delegated get whose limit has passed.
type slowGet struct {
	// unsettled reports whether it still waits for the other node, and unavailable whether its range is known to be that.
	unsettled, unavailable func() bool
	fallBack               func()
}

// expire lets a slow get fall back, unless too many have just done that. It then tries again, for at most the time that is
// left. The get of an unavailable range always falls back, because it then waits without holding anything.
func (p *getPatience) expire(after afterFunc, left time.Duration, g slowGet) {
	switch {
	case !g.unsettled():
	case left <= 0 || g.unavailable():
		g.fallBack()
	case p.impatient.Load() < maxImpatient:
		p.impatient.Add(1)
		after(nudgeAfter, func() { p.impatient.Add(-1) })
		g.fallBack()
	default:
		after(nudgeAfter, func() { p.expire(after, left-nudgeAfter, g) })
	}
}

// now returns Config.Now, or always the same time without it.
func (r *Router) now() time.Time {
	if r.cfg.Now == nil {
		return time.Time{}
	}
	return r.cfg.Now()
}
