package proxy

import (
	"cmp"
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/tenancy/hold"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// holdsServer lets backups and standbys take holds on history, and tells them the floors (R17).
type holdsServer struct {
	adminpb.UnimplementedHoldsServer
	access admin.Access
	// storage may be nil.
	storage BackupStorage
}

func (s holdsServer) Hold(ctx context.Context, r *adminpb.HoldRequest) (*adminpb.HoldResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	var source BackupSource
	if s.storage != nil {
		source = s.storage.BackupSource()
	}
	switch {
	case source.Holds == nil:
		return nil, status.Error(codes.Unimplemented, "hawser: this server takes no holds; ask another one")
	case r.Owner == "" || r.Revision < 0:
		return nil, status.Error(codes.InvalidArgument, "hawser: a hold needs an owner, and a revision that is not negative")
	}
	// The answer follows the cuts with all acknowledged compactions.
	revision, err := source.Keyspace.Router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return nil, toGRPC(err)
	}
	_, compacted := source.Keyspace.Frontier.Revision()
	tenants, exact := source.Floors(router.Point{Revision: revision, Compacted: compacted})
	floors := exact.ByID(tenants, compacted)
	resp := &adminpb.HoldResponse{Compacted: compacted, Floors: floors, HighestFloor: floors.Highest(compacted)}
	if floors != nil { // A standby keeps the floors of removed tenants apart.
		floors[0] = exact.Current[0]
	}
	background.Run(ctx, func(t *background.Task) {
		resp.Held = source.Holds.Take(t, hold.Owner(r.Owner), cmp.Or(r.Revision, revision))
	})
	return resp, nil
}

// legacyStandby returns the standby that makes a call, if it is root's and cannot take a hold itself.
func (g *Guard) legacyStandby(ctx context.Context, c *caller) (_ hold.LegacyStandby, ok bool) {
	has := func(key, value string) bool {
		values := metadata.ValueFromIncomingContext(ctx, key)
		return len(values) > 0 && values[0] == value
	}
	if g.legacy == nil || !has(standby.FollowerHeader, hold.LegacyHeader) || !has(rpctypes.MetadataClientAPIVersionKey, hold.StandbyLabel) || c.view.Admin(c.User) != nil {
		return hold.LegacyStandby{}, false
	}
	from, ok := peer.FromContext(ctx)
	if !ok {
		return hold.LegacyStandby{}, false
	}
	return g.legacy.At(from.Addr.String()), true
}

// isProbe reports whether a request names the key by which a standby asks for the compacted revision.
func isProbe(key, rangeEnd []byte) bool { return string(key) == "\x00" && len(rangeEnd) == 0 }

// noteLegacyWatcher tells a legacy standby's probe its compacted revision, and notes its other watch.
func (g *Guard) noteLegacyWatcher(ctx context.Context, c *caller, r *watch.CreateRequest) {
	if string(r.Start) != "\x00" {
		return
	}
	switch from, ok := g.legacyStandby(ctx, c); {
	case ok && isProbe(r.Start, r.End):
		r.Compacted = max(r.Compacted, from.Probes(r.StartRevision))
	case ok:
		context.AfterFunc(ctx, from.Watches())
	}
}

// holdForLegacyLoad keeps the history that follows a snapshot which a legacy standby is about to get.
func (s *maintenanceServer) holdForLegacyLoad(ctx context.Context, c *caller) {
	if from, ok := s.guard.legacyStandby(ctx, c); ok {
		background.Run(ctx, func(t *background.Task) { from.Loads(t, s.router.LocalRevision()) })
	}
}
