package proxy

import (
	"context"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// departureServer lets a tenant move to another cluster (R20). It shows a tenant's user the Follow service of a
// cluster that consists of that tenant, and passes all other calls of that service on.
type departureServer struct {
	adminpb.FollowServer
	adminpb.UnsafeTenantDeparturesServer
	adminTenants
}

func (s departureServer) step(ctx context.Context, action placementpb.TenantChange_Action, t *placementpb.Tenant) error {
	if _, err := s.Guard.adminOrTenant(ctx); err != nil {
		return toGRPC(err)
	}
	return toGRPC(s.Change(ctx, &placementpb.TenantChange{Action: action, Tenant: t}))
}

// AllowMove gives or revokes root's consent.
func (s departureServer) AllowMove(ctx context.Context, r *adminpb.AllowMoveRequest) (*adminpb.AllowMoveResponse, error) {
	t := &placementpb.Tenant{Name: r.Name, Departure: &placementpb.TenantDeparture{Allowed: !r.Revoke}}
	return &adminpb.AllowMoveResponse{}, s.step(ctx, placementpb.TenantChange_ACTION_SET_DEPARTURE, t)
}

// Unfence lets root lift any fence of a tenant.
func (s departureServer) Unfence(ctx context.Context, r *adminpb.UnfenceRequest) (*adminpb.UnfenceResponse, error) {
	return &adminpb.UnfenceResponse{}, s.step(ctx, placementpb.TenantChange_ACTION_UNFENCE, &placementpb.Tenant{Name: r.Name})
}

// Fence fences or releases the caller's tenant or, for root, the cluster.
func (s departureServer) Fence(ctx context.Context, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	c, _ := s.Guard.who(ctx) // either branch reports a bad token
	t, action := c.space.Tenant(), placementpb.TenantChange_ACTION_FENCE
	if t == nil {
		return s.FollowServer.Fence(ctx, r)
	}
	if r.Release {
		action = placementpb.TenantChange_ACTION_RELEASE
	}
	if err := s.step(ctx, action, &placementpb.Tenant{Name: t.Name, Id: t.Id, Departure: &placementpb.TenantDeparture{Token: r.Token}}); err != nil {
		return nil, err
	}
	return s.tenantStatus(ctx, t.Id)
}

// GetFollowStatus describes the caller's tenant or, for root, the cluster.
func (s departureServer) GetFollowStatus(ctx context.Context, r *adminpb.GetFollowStatusRequest) (*adminpb.FollowStatus, error) {
	if c, _ := s.Guard.who(ctx); c.space.ID() != 0 {
		return s.tenantStatus(ctx, c.space.ID())
	}
	return s.FollowServer.GetFollowStatus(ctx, r)
}

// tenantStatus is linearizable. Of the cluster, it tells only whether that accepts writes.
func (s departureServer) tenantStatus(ctx context.Context, id uint64) (*adminpb.FollowStatus, error) {
	revision, err := s.Router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return nil, toGRPC(err)
	}
	c, err := s.Guard.authenticated(ctx)
	if err != nil {
		return nil, toGRPC(err)
	}
	t := c.space.Tenant()
	if t.GetId() != id {
		return nil, errLeftTenant
	}
	st := &adminpb.FollowStatus{Revision: revision, FenceObstacle: tenancy.DepartureObstacle(t)}
	if errors.Is(c.mayChangeTenant(), errPermissionDenied) {
		st.FenceObstacle = fmt.Sprintf("the user may only read tenant %q, and so cannot fence it", t.Name)
	}
	switch mode := s.Standby.State().Mode; {
	case mode == standby.Fenced:
		st.Phase = adminpb.FollowPhase_FOLLOW_PHASE_FENCED
	case mode != standby.Primary, t.Import != nil:
		st.Phase = adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING
	case tenancy.Fenced(t):
		st.Phase, st.FenceToken = adminpb.FollowPhase_FOLLOW_PHASE_FENCED, t.Departure.Token
	}
	return st, nil
}
