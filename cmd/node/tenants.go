package node

import (
	"context"
	"errors"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/retention"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// SaveTenantSnapshot implements proxy.TenantSnapshotter.
func (c *Core) SaveTenantSnapshot(ctx context.Context, id uint64, pause func()) (proxy.SnapshotFile, error) {
	file, err := c.saver.SaveTenant(ctx, export.Tenant{
		ID: id,
		Pin: func(ctx context.Context, t *placementpb.Tenant) (revision, compacted int64, _ mvcc.PinnedVersions, _ error) {
			floor := func() int64 { return c.Floors.All().Of(t) }
			at, pinned, err := c.Cluster.PinSpan(ctx, export.ForScan(c.engine, c.Ranges.PinVersions), t.Prefix, t.End(), floor)
			if err == nil && at.Revision < t.Created {
				err = errors.Join(tenant.ErrBehind, pinned.Close())
			}
			return at.Revision, at.Compacted, pinned, err
		},
		Version: func(t *placementpb.Tenant, v *mvcc.Version) bool { return tenant.Of(t).Version(v) },
		Lease:   func(t *placementpb.Tenant, id int64) int64 { return tenant.Of(t).Lease(id) },
	}, pause)
	if err != nil {
		return nil, err
	}
	return file, nil
}

var _ proxy.TenantSnapshotter = (*Core)(nil)

// startRetention starts the compaction of tenants by age. The keys outside them need a retention too,
// or they would keep every tenant's garbage on disk.
func startRetention(g *background.Group, c *Core) {
	task := retention.Task{
		Floors: &c.Floors, Timeout: c.cfg.Router.RequestTimeout, Logger: c.log,
		Tenants:  func() *placementpb.TenantSet { return c.Auth.View().Tenants() },
		Revision: c.Frontier.Revision,
		Leads:    func() bool { return c.Meta.Leader() == c.NodeID },
		Raise: func(floors []*placementpb.Floor, done func(error)) func() {
			request := &placementpb.CompactRequest{Permit: placementpb.Unchecked, Retention: &placementpb.RaiseFloors{Floors: floors}}
			return c.Router.StartCompactTenants(request, func(res *placementpb.CompactResult, err error) {
				if err == nil {
					_, err = c.Router.CompactOutcome(0, res)
				} else if errors.Is(err, router.ErrReadOnly) { // a follower compacts when its source does
					err = nil
				}
				done(err)
			})
		},
	}
	if c.cfg.AutoCompaction == nil {
		task.Outside = placementpb.DefaultRetentionSeconds * time.Second
	}
	task.Start(g)
}
