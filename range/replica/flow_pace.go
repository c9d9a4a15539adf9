package replica

import (
	"math"
	"time"
)

const (
	// A queue drains at gain times the rate of about the last rateMemory, plus minRate bytes a second.
	gain       = 2
	rateMemory = 500 * time.Millisecond
	minRate    = 64 << 10
	// longestInterval bounds the credit after a pause.
	longestInterval = 200 * time.Millisecond
)

// pace keeps a whole queue from proceeding at once, before its copies show in the delays. It needs no
// estimate of the link: the rate grows while writes proceed, and decays while they are held.
type pace struct {
	// recent are the bytes that have proceeded, decayed up to the time at.
	recent float64
	at     time.Time
	// credit is what may proceed in this interval. One write may overdraw it.
	credit   float64
	refilled time.Time
	// Until limitedUntil some writes wait only for the pace, so new ones may not overtake them.
	limitedUntil time.Time
}

// charge counts bytes that proceed.
func (p *pace) charge(now time.Time, bytes int) {
	p.recent *= math.Exp(-float64(max(now.Sub(p.at), 0)) / float64(rateMemory))
	p.recent += float64(bytes)
	p.at = now
}

// refill begins an interval, which is as long as the last one was. On a busy node, leaders ask again late. Unused credit is lost.
func (p *pace) refill(now time.Time) {
	p.charge(now, 0)
	rate := gain*p.recent/rateMemory.Seconds() + minRate
	p.credit = min(max(p.credit, -p.recent), 0) + rate*min(now.Sub(p.refilled), longestInterval).Seconds()
	p.refilled = now
}

// take reports whether a write may proceed, and if so counts it. One that has not waited needs no credit
// unless others wait for that.
func (p *pace) take(now time.Time, bytes int, waited bool) bool {
	if waited || now.Before(p.limitedUntil) {
		if p.credit <= 0 {
			p.limitedUntil = now.Add(2 * interval)
			return false
		}
		p.credit -= float64(bytes)
	}
	p.charge(now, bytes)
	return true
}
