package node

import (
	"errors"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/placement/autocompact"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// startAutoCompaction starts the revision mode of auto-compaction. The periodic one is part of retention.
func startAutoCompaction(g *background.Group, c *Core) {
	if c.cfg.AutoCompactionRevisions <= 0 {
		return
	}
	autocompact.Scheduler{
		Keep: c.cfg.AutoCompactionRevisions, Revision: c.Router.LocalRevision, Logger: c.cfg.Logger,
		Compact: c.autoCompact, Skipped: func() int64 { return highestCeiling(c.tenants()) },
	}.Start(g)
}

// highestCeiling returns the revision up to which imports may have skipped revisions, or 0 (R18).
func highestCeiling(tenants *placementpb.TenantSet) (highest int64) {
	for _, t := range tenants.All() {
		highest = max(highest, t.ImportCeiling)
	}
	return highest
}

// autoCompact compacts at a revision. Beside tenants, it stops at the last change
// of the keys outside them (R15).
func (f *Frontend) autoCompact(t *background.Task, revision int64) error {
	if f.tenants().Len() > 0 {
		changes, err := f.Policy.Meters.LastChanges(t, []usage.Cutoff{{Revision: revision, Enough: revision}})
		if err != nil || changes[0].LastChange == 0 {
			return err
		}
		revision = changes[0].LastChange
	}
	request := &placementpb.CompactRequest{Permit: placementpb.Unchecked, Revision: revision}
	err := background.AwaitErr(t, f.cfg.Router.RequestTimeout, func(done func(error)) func() { return f.Router.StartCompact(request, done) })
	return unlessReadOnly(err)
}

// unlessReadOnly drops the error of a follower, which compacts when its source does.
func unlessReadOnly(err error) error {
	if errors.Is(err, router.ErrReadOnly) {
		return nil
	}
	return err
}
