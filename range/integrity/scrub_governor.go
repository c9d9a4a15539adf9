package integrity

import (
	"time"

	"go.uber.org/zap"
)

const (
	governEvery = time.Minute
	// minDeadline replaces a shorter interval, which means "continuously" rather than "at any cost".
	minDeadline = time.Hour
	// minSampleBytes must be checked before their cost says anything about a pass.
	minSampleBytes = 1 << 20
	// headroom is how many passes should fit an interval, since a node also waits for its peers.
	headroom = 2
)

// scrubGovernor sets the share of a scrub's budget so that a pass fits the interval, and warns if the scrub is late.
type scrubGovernor struct {
	scrub    *Scrub
	interval time.Duration
	// maxShare is the most of one core that a large store's scrub gets.
	maxShare float64
	// storedBytes is what a pass checks.
	storedBytes func() int64
	log         *zap.Logger

	started, warned time.Time
}

// adjust sets the share for the next minute.
func (g *scrubGovernor) adjust(now time.Time) {
	deadline := max(g.interval, minDeadline)
	var passCost float64
	if checked := g.scrub.Bytes.Load(); checked >= minSampleBytes {
		passCost = float64(g.scrub.Budget.Spent()) / float64(checked) * float64(g.storedBytes())
	}
	share := max(min(headroom*passCost/float64(deadline), g.scrub.Budget.ofCore(g.maxShare)), g.scrub.Budget.ofCore(minShare))
	g.scrub.Budget.setShare(share)

	pass := time.Duration(passCost / share)
	var age time.Duration
	if oldest := g.scrub.Summary.Load().GetOldestUnixMs(); oldest > 0 {
		age = now.Sub(time.UnixMilli(oldest))
	}
	overdue := age/2 > deadline && now.Sub(g.started) > deadline
	if (pass > deadline || overdue) && now.Sub(g.warned) >= deadline {
		g.warned = now
		g.log.Warn("scrub is late", zap.Duration("interval", g.interval), zap.Duration("estimated-pass", pass.Round(time.Second)),
			zap.Duration("oldest-pass-age", age.Round(time.Second)), zap.Float64("core-share", share))
	}
}
