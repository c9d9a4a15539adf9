package autocompact

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// Scheduler compacts the keyspace as a policy says.
type Scheduler struct {
	Policy *Policy
	// Revision returns the newest revision that the node knows.
	Revision func() int64
	// Skipped returns the revision up to which an import may have skipped revisions, or 0.
	Skipped func() int64
	// Compact starts a compaction, and Timeout bounds the wait for it.
	Compact func(revision int64, done func(error)) (cancel func())
	Timeout time.Duration
	Logger  *zap.Logger
}

// Start runs the scheduler until the group stops.
func (s Scheduler) Start(g *background.Group) {
	interval := s.Policy.Interval()
	began := g.Now()
	g.Every(interval, func(t *background.Task) {
		// Scheduling delays must not move a compaction to a later observation.
		now := began.Add(t.Now().Sub(began).Round(interval))
		revision := s.Policy.Observe(now, s.Revision())
		if revision == 0 || s.Policy.CountsSkipped(revision, s.Skipped()) {
			return
		}
		switch err := background.AwaitErr(t, s.Timeout, func(done func(error)) func() { return s.Compact(revision, done) }); {
		case err == nil, errors.Is(err, mvcc.ErrCompacted): // another node or a client was first
			s.Policy.Compacted(now, revision)
		case !t.Stopped():
			s.Logger.Warn("auto compaction failed", zap.Int64("revision", revision), zap.Error(err))
		}
	})
}
