package tenantapi

import (
	"cmp"
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/backupsource"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
)

// tenantBackups serves backups to the users of tenants. Each sees a cluster of its own, without users.
type tenantBackups struct {
	*proxy.Config
	cluster backupsource.Cluster
	// turns are those of increments, which go on beside a full backup.
	turns, fullTurns turns
}

// Backups returns admin.Config.Backups: root gets the cluster's backups, and a tenant's user those of that tenant.
func (g *Gates) Backups() func(context.Context) (admin.Backups, uint64, error) {
	b := &tenantBackups{Config: g.Config, cluster: backupsource.Cluster{Source: g.Config.Backups, Admission: g.Admission}}
	return b.forCaller
}

// forCaller implements admin.Config.Backups.
func (b *tenantBackups) forCaller(ctx context.Context) (_ admin.Backups, clusterID uint64, _ error) {
	c, err := b.Guard.AdminOrTenant(ctx)
	t := c.Space.Tenant()
	if err != nil || t == nil {
		return b.cluster, 0, proxy.ToGRPC(err)
	}
	// No backup of the cluster, of a neighbour or from before an import may be continued.
	return tenantBackup{b, c}, tenancy.DepartureClusterID(b.ClusterID, t), nil
}

// tenantBackup is the admin.Backups of one caller.
type tenantBackup struct {
	all  *tenantBackups
	user guard.Caller
}

func (b tenantBackup) Pacer() func() { return b.all.cluster.Pacer() }

func (tenantBackup) Auth(context.Context) (*placementpb.AuthSnapshot, error) {
	return &placementpb.AuthSnapshot{Header: &placementpb.AuthHeader{Revision: 1}}, nil
}

// checkAt rejects a revision, which the sequencer has just given, if the user had no access then (R16).
func (b tenantBackup) checkAt(revision int64) error {
	switch {
	case b.all.Guard.Moved(&b.user):
		return guard.ErrLeftTenant
	case revision < b.user.GrantedAt():
		return guard.ErrGrantAhead
	}
	return nil
}

// Changes reads no history that the tenant has compacted.
func (b tenantBackup) Changes(ctx context.Context, after int64, begin func(router.Point, tenancy.RetainedFloors) error, visit func(*mvcc.Event) error) error {
	t, keys := b.user.Space.Tenant(), b.all.Backups.Keyspace
	end, err := b.all.turns.take(ctx, t.Id)
	if err != nil {
		return err
	}
	defer end()
	span := rangepb.Span{Start: t.Prefix, End: t.End()}
	at, pieces, err := keys.Resolve(ctx, span)
	if floor := b.all.Guard.FloorsFor(ctx, &b.user); floor != nil {
		at.Compacted = max(at.Compacted, floor(span.Start, span.End))
	}
	switch err = cmp.Or(err, b.checkAt(at.Revision)); {
	case err != nil:
		return err
	case after > at.Revision:
		return mvcc.ErrFutureRev
	case after < max(at.Compacted, t.Created):
		return mvcc.ErrCompacted
	}
	if err := begin(at, nil); err != nil {
		return err
	}
	space := b.all.Guard.NewestSpace(&b.user)
	return keys.ReadChanges(ctx, span, pieces, after, at.Revision, func(stored *mvcc.Event) error {
		e, kv := *stored, stored.Kv
		key, visible := space.Key(kv.Key)
		if !visible {
			return nil
		}
		e.Kv = &mvccpb.KeyValue{Key: key, Value: kv.Value, CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version, Lease: space.Lease(kv.Lease)}
		return visit(&e)
	})
}
