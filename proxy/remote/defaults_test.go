package remote

import (
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// newWithDefaults is New for a node on the system's clock that has no feeds yet, knows no sequencer, and is under no load.
func newWithDefaults(cfg Config) *Ranges {
	if cfg.After == nil {
		cfg.After = background.System{}.After
	}
	if cfg.Congested == nil {
		cfg.Congested = func() bool { return false }
	}
	if cfg.Received == nil {
		cfg.Received = func(uint64) uint64 { return 0 }
	}
	if cfg.Slack == nil {
		cfg.Slack = func() time.Duration { return 0 }
	}
	cfg.Prefers = func([]byte, uint64) bool { return true }
	cfg.Home, cfg.RetryReads = func() uint64 { return 0 }, func(uint64) {}
	r := New(cfg)
	r.watch = taken(0)
	return r
}

// newFeeds follows all ranges that are elsewhere.
func newFeeds(r *Ranges, w Watch) *Feeds {
	return NewFeeds(r, w, func(uint64) bool { return true }, zap.NewNop())
}

func (taken) PreviousDemand() *watch.PreviousDemand { return new(watch.PreviousDemand) }
func (taken) SpanDemand() *watch.SpanDemand         { return new(watch.SpanDemand) }

func (takenUpTo) SpanDemand() *watch.SpanDemand { return new(watch.SpanDemand) }
