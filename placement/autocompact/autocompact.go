// Package autocompact compacts the keyspace so that a number of revisions remain (etcd/C5). The periodic mode
// compacts by age, and is in package retention.
package autocompact

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// compactionInterval separates two compactions, as in etcd.
const compactionInterval = 5 * time.Minute

// Scheduler keeps the newest Keep revisions. The periodic mode is retention.Task.Window.
type Scheduler struct {
	Keep int64
	// Revision returns the newest revision that the node knows.
	Revision func() int64
	// Skipped returns the revision up to which an import may have skipped revisions, or 0. These have
	// no changes, so they do not count as kept.
	Skipped func() int64
	// Compact compacts at a revision.
	Compact func(t *background.Task, revision int64) error
	Logger  *zap.Logger
}

// Start runs the scheduler until the group stops. A compaction that fails is simply due again.
func (s Scheduler) Start(g *background.Group) {
	var last int64
	g.Every(compactionInterval, func(t *background.Task) {
		revision := s.Revision() - s.Keep
		if revision <= last || revision < s.Skipped() {
			return
		}
		switch err := s.Compact(t, revision); {
		case err == nil, errors.Is(err, mvcc.ErrCompacted): // another node or a client was first
			last = revision
		case !t.Stopped():
			s.Logger.Warn("auto compaction failed", zap.Int64("revision", revision), zap.Error(err))
		}
	})
}
