package node

import (
	"errors"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/autocompact"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// AutoCompaction returns the policy that a configuration asks for, nil if none.
func (c *Core) AutoCompaction(cfg config.Config) *autocompact.Policy { return compactionPolicy(cfg) }

func compactionPolicy(cfg config.Config) *autocompact.Policy {
	switch {
	case cfg.AutoCompactionMode == config.Periodic && cfg.AutoCompactionWindow > 0:
		return autocompact.Periodic(cfg.AutoCompactionWindow)
	case cfg.AutoCompactionMode == config.Revision && cfg.AutoCompactionRevisions > 0:
		return autocompact.Revisions(cfg.AutoCompactionRevisions)
	}
	return nil
}

func startAutoCompaction(g *background.Group, cfg *CoreConfig, r *router.Router) {
	if cfg.AutoCompaction == nil {
		return
	}
	autocompact.Scheduler{
		Policy: cfg.AutoCompaction, Revision: r.LocalRevision, Timeout: cfg.Router.RequestTimeout, Logger: cfg.Logger,
		Compact: func(revision int64, done func(error)) func() {
			return r.StartCompact(placementpb.Unchecked, revision, func(res *placementpb.CompactResult, err error) {
				if err == nil {
					_, err = r.CompactOutcome(revision, res)
				} else if errors.Is(err, router.ErrReadOnly) { // a follower compacts when its source does
					err = nil
				}
				done(err)
			})
		},
	}.Start(g)
}
