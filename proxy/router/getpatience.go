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

// mayFallBack reports whether a slow get may fall back now, which it may unless too many have just done that.
func (p *getPatience) mayFallBack(after func(time.Duration, func()) (stop func())) bool {
	if p.impatient.Load() >= maxImpatient {
		return false
	}
	p.impatient.Add(1)
	after(nudgeAfter, func() { p.impatient.Add(-1) })
	return true
}
