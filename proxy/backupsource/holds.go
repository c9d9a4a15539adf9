package backupsource

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Holds lets backups and standbys take holds on history, and tells them the floors (R17).
type Holds struct {
	adminpb.UnimplementedHoldsServer
	Access admin.Access
	Source Source
}

// Hold implements adminpb.HoldsServer.
func (s Holds) Hold(ctx context.Context, r *adminpb.HoldRequest) (*adminpb.HoldResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if r.Owner == "" || r.Revision < 0 {
		return nil, status.Error(codes.InvalidArgument, "hawser: a hold needs an owner, and a revision that is not negative")
	}
	// The answer follows the cuts with all acknowledged compactions.
	revision, err := s.Source.Keyspace.Router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return nil, s.Access.Status(err)
	}
	_, compacted := s.Source.Keyspace.Frontier.Revision()
	tenants, exact := s.Source.Floors(router.Point{Revision: revision, Compacted: compacted})
	floors := exact.ByID(tenants, compacted)
	resp := &adminpb.HoldResponse{Compacted: compacted, Floors: floors, HighestFloor: floors.Highest(compacted)}
	if recovered := s.Source.Recovered(); recovered > 0 { // A standby passes it only by a load (R21).
		resp.HighestFloor = max(resp.HighestFloor, recovered)
	}
	if floors != nil { // A standby keeps the floors of removed tenants apart.
		floors[0] = exact.Current[0]
	}
	background.Run(ctx, func(t *background.Task) {
		resp.Held = s.Source.Holds.Take(t, tenancy.HoldOwner(r.Owner), cmp.Or(r.Revision, revision))
	})
	return resp, nil
}
