package integrity

import (
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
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

// ScrubGovernor sets the share of a ScrubBudget so that a pass fits the interval, and warns if the scrub is late.
type ScrubGovernor struct {
	Budget   *ScrubBudget
	Interval time.Duration
	// MaxShare is the most of one core that a large store's scrub gets.
	MaxShare float64
	// CheckedBytes is what the ScrubBudget has paid for so far, and StoredBytes what a pass checks.
	CheckedBytes func() uint64
	StoredBytes  func() int64
	// OldestPassUnixMilli is the oldest last pass of a local replica, or 0 if none has passed.
	OldestPassUnixMilli func() int64
	Logger              *zap.Logger

	started, warned time.Time
}

// Start starts the task, unless the scrub is off.
func (g *ScrubGovernor) Start(tasks *background.Group) {
	if g.Interval > 0 {
		g.started = tasks.Now()
		tasks.Every(governEvery, func(t *background.Task) { g.adjust(t.Now()) })
	}
}

// adjust sets the share for the next minute.
func (g *ScrubGovernor) adjust(now time.Time) {
	deadline := max(g.Interval, minDeadline)
	var passCost float64
	if checked := g.CheckedBytes(); checked >= minSampleBytes {
		passCost = float64(g.Budget.Spent()) / float64(checked) * float64(g.StoredBytes())
	}
	share := max(min(headroom*passCost/float64(deadline), g.Budget.ofCore(g.MaxShare)), g.Budget.ofCore(minShare))
	g.Budget.setShare(share)

	pass := time.Duration(passCost / share)
	var age time.Duration
	if oldest := g.OldestPassUnixMilli(); oldest > 0 {
		age = now.Sub(time.UnixMilli(oldest))
	}
	overdue := age/2 > deadline && now.Sub(g.started) > deadline
	if (pass > deadline || overdue) && now.Sub(g.warned) >= deadline {
		g.warned = now
		g.Logger.Warn("scrub is late", zap.Duration("interval", g.Interval), zap.Duration("estimated-pass", pass.Round(time.Second)),
			zap.Duration("oldest-pass-age", age.Round(time.Second)), zap.Float64("core-share", share))
	}
}
