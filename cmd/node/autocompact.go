package node

import (
	"errors"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/cmd/config"
	metering "github.com/hawser-kv/hawser/internal/tenancy/history"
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

// compactionWindow returns the window of periodic auto-compaction, or 0.
func compactionWindow(cfg config.Config) time.Duration {
	if cfg.AutoCompactionMode != config.Periodic {
		return 0
	}
	return max(cfg.AutoCompactionWindow, 0)
}

func startAutoCompaction(g *background.Group, c *Core) {
	if c.cfg.AutoCompaction == nil {
		return
	}
	autocompact.Scheduler{
		Policy: c.cfg.AutoCompaction, Revision: c.Router.LocalRevision, Timeout: c.cfg.Router.RequestTimeout, Logger: c.cfg.Logger,
		Compact: autoCompactor{g, c.Frontend}.compact, Skipped: func() int64 { return highestCeiling(c.tenants()) },
	}.Start(g)
}

// highestCeiling returns the revision up to which imports may have skipped revisions, or 0 (R18).
func highestCeiling(tenants *placementpb.TenantSet) (highest int64) {
	for _, t := range tenants.All() {
		highest = max(highest, t.ImportCeiling)
	}
	return highest
}

// autoCompactor carries out auto-compactions.
type autoCompactor struct {
	g *background.Group
	f *Frontend
}

// compact compacts at a revision. Beside tenants, it stops at the last change
// of the keys outside them (R15).
func (a autoCompactor) compact(revision int64, done func(error)) (cancel func()) {
	if a.f.tenants().Len() == 0 {
		return a.compactAt(revision, done)
	}
	a.g.Go(func(t *background.Task) {
		changes, err := a.f.Policy.History.LastChanges(t, []metering.Cutoff{{Revision: revision, Enough: revision}})
		if err == nil && changes[0].Revision > 0 {
			err = background.AwaitErr(t, a.f.cfg.Router.RequestTimeout, func(done func(error)) func() { return a.compactAt(changes[0].Revision, done) })
		}
		done(err)
	})
	return nil
}

func (a autoCompactor) compactAt(revision int64, done func(error)) (cancel func()) {
	return a.f.Router.StartCompact(placementpb.Unchecked, revision, func(res *placementpb.CompactResult, err error) {
		if err == nil {
			_, err = a.f.Router.CompactOutcome(revision, res)
		}
		done(unlessReadOnly(err))
	})
}

// unlessReadOnly drops the error of a follower, which compacts when its source does.
func unlessReadOnly(err error) error {
	if errors.Is(err, router.ErrReadOnly) {
		return nil
	}
	return err
}
