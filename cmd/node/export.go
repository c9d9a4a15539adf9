package node

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/backupsource"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
)

// newSaver returns what builds a node's snapshots.
func newSaver(c *Core) *export.Saver {
	local := export.ForScan(c.engine, c.Ranges.PinVersions)
	space := c.scratch.forWork()
	space.SpareCPU = c.cfg.budget.SpareCore
	return &export.Saver{
		Engine: c.engine, Scratch: space, SourceLost: remote.ErrSourceLost, ContactLost: c.Meta.contact.WhenLost,
		ElectionTimeout: c.cfg.electionTimeout(), Logger: c.log, AllowExposedKeys: c.cfg.allowExposedKeys,
		Pin:  func(ctx context.Context) (*backup.Source, error) { return pinSnapshot(ctx, c, local) },
		Auth: export.Auth{Copy: c.Auth, Change: c.Router.ChangeAuth},
		Leases: export.Leases{Listed: c.Router.ListLeases, TTL: func(ctx context.Context, id int64) (int64, error) {
			lease, err := c.Router.GetLease(ctx, 0, id, false)
			return lease.Granted, err
		}},
		Ranges: c.knownRanges,
		Unreachable: func(node uint64) bool {
			return !c.peers.Linked(node) || c.Keyspace.Ranges.Silent(node)
		},
	}
}

// knownRanges returns the ranges in key order, or nil before the first cut.
func (f *Frontend) knownRanges() []*rangepb.RangeDescriptor {
	if dir := f.Router.Directory(); dir != nil {
		return dir.All()
	}
	return nil
}

// pinSnapshot pins each key's history above its floor.
func pinSnapshot(ctx context.Context, c *Core, local export.PinFunc) (*backup.Source, error) {
	var tenants *placementpb.TenantSet
	var used tenancy.Floors
	at, pinned, err := c.Keyspace.PinAbove(ctx, local, func(p router.Point) mvcc.Thresholds {
		tenants, used = c.floorsAt(p)
		return used.ByKey(tenants)
	})
	if err != nil {
		return nil, err
	}
	source := backup.PinnedSource(at.Revision, used.Highest(), pinned)
	source.SetFloors(used, tenants)
	return source, nil
}

// SaveSnapshot implements proxy.Storage.
func (c *Core) SaveSnapshot(ctx context.Context, tenant uint64, pause func()) (proxy.SnapshotFile, error) {
	return c.saveSnapshot(ctx, tenant, acceptsLocalSnapshot(ctx), pause)
}

// acceptsLocalSnapshot reports whether the caller may get a snapshot that was made without a quorum.
// A follower may not: such a snapshot can lack writes below its revision, which no watch would bring.
func acceptsLocalSnapshot(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, followwire.FollowerHeader)) == 0
}

// BackupSource returns what backups read.
func (f *Frontend) BackupSource() backupsource.Source {
	users := export.Auth{Copy: f.Auth, Change: f.Router.ChangeAuth}
	return backupsource.Source{
		Keyspace: f.Keyspace, LocalPin: f.local.pin, Floors: f.floorsAt, Recovered: f.Floors.Recovered, Holds: f.Holds,
		Auth: func(ctx context.Context) (*placementpb.AuthSnapshot, error) {
			return users.Snapshot(ctx, export.Configured{Members: f.Members.List, Policy: f.Policy.Current, Ranges: f.knownRanges, Pinned: f.Router.PinnedRanges})
		},
	}
}
