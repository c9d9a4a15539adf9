package node

import (
	"context"
	"errors"

	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/retention"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// saveSnapshot builds the snapshot of a tenant, or with 0 that of the cluster, which needs no quorum if allowLocal is set.
func (c *Core) saveSnapshot(ctx context.Context, id uint64, allowLocal bool, pause func()) (proxy.SnapshotFile, error) {
	if id == 0 {
		return c.saver.Save(ctx, allowLocal, pause)
	}
	return c.saver.SaveTenant(ctx, export.Tenant{
		ID: id,
		Pin: func(ctx context.Context, t *placementpb.Tenant) (revision, compacted int64, _ mvcc.PinnedVersions, _ error) {
			floor := func() int64 { return c.Floors.All().Of(t) }
			at, pinned, err := c.Keyspace.PinSpan(ctx, export.ForScan(c.engine, c.Ranges.PinVersions), t.Prefix, t.End(), floor)
			if err == nil && at.Revision < t.Created {
				err = errors.Join(tenancy.ErrBehind, pinned.Close())
			}
			return at.Revision, at.Compacted, pinned, err
		},
		Version: func(t *placementpb.Tenant, v *mvcc.Version) bool { return tenant.Of(t).Version(v) },
		Lease:   func(t *placementpb.Tenant, id int64) int64 { return tenant.Of(t).Lease(id) },
	}, pause)
}

// startRetention starts compaction by age. As in etcd, the keys outside the tenants have none without
// auto-compaction.
func startRetention(g *background.Group, c *Core) {
	history := c.Policy.Meters
	retention.Task{
		Floors: &c.Floors, Tenants: c.tenants, Revision: c.Frontier.Revision, LastChanges: history.LastChanges,
		Window: c.cfg.AutoCompactionWindow, Compact: c.autoCompact, Logger: c.log,
		Leads: c.leads,
		Raise: func(t *background.Task, floors []*placementpb.Floor) error {
			return unlessReadOnly(history.Compact(t, placementpb.Unchecked, floors))
		},
		Dates: c.revisionDates, // A refusal has none, so the task asks again.
	}.Start(g)
}
