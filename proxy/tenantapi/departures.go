package tenantapi

import (
	"context"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// departureServer lets a tenant move to another cluster (R20). It shows a tenant's user the Follow service of a
// cluster that consists of that tenant, and passes all other calls of that service on.
type departureServer struct {
	adminpb.FollowServer
	adminTenants
	// state returns the cluster's part in following.
	state func() standby.State
}

// consentServer has root's part in a tenant's departure.
type consentServer struct {
	adminpb.UnsafeTenantDeparturesServer
	adminTenants
}

// Follow wraps the admin service's Follow service for the users of tenants.
func (g *Gates) Follow(ofCluster adminpb.FollowServer) adminpb.FollowServer {
	return departureServer{FollowServer: ofCluster, adminTenants: adminTenants{g.Config}, state: g.standby.State}
}

// Departures returns the service by which root allows a tenant's move, and lifts its fence.
func (g *Gates) Departures() adminpb.TenantDeparturesServer {
	return consentServer{adminTenants: adminTenants{g.Config}}
}

func (s adminTenants) step(ctx context.Context, action placementpb.TenantChange_Action, t *placementpb.Tenant) error {
	if _, err := s.Guard.AdminOrTenant(ctx); err != nil {
		return proxy.ToGRPC(err)
	}
	return proxy.ToGRPC(s.Change(ctx, &placementpb.TenantChange{Action: action, Tenant: t}))
}

// AllowMove gives or revokes root's consent.
func (s consentServer) AllowMove(ctx context.Context, r *adminpb.AllowMoveRequest) (*adminpb.AllowMoveResponse, error) {
	t := &placementpb.Tenant{Name: r.Name, Departure: &placementpb.TenantDeparture{Allowed: !r.Revoke}}
	return &adminpb.AllowMoveResponse{}, s.step(ctx, placementpb.TenantChange_ACTION_SET_DEPARTURE, t)
}

// Unfence lets root lift any fence of a tenant.
func (s consentServer) Unfence(ctx context.Context, r *adminpb.UnfenceRequest) (*adminpb.UnfenceResponse, error) {
	return &adminpb.UnfenceResponse{}, s.step(ctx, placementpb.TenantChange_ACTION_UNFENCE, &placementpb.Tenant{Name: r.Name})
}

// Fence fences or releases the caller's tenant or, for root, the cluster.
func (s departureServer) Fence(ctx context.Context, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	c, _ := s.Guard.Who(ctx) // either branch reports a bad token
	t, action := c.Space.Tenant(), placementpb.TenantChange_ACTION_FENCE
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
	if c, _ := s.Guard.Who(ctx); c.InTenant() {
		return s.tenantStatus(ctx, c.Space.ID())
	}
	return s.FollowServer.GetFollowStatus(ctx, r)
}

// tenantStatus is linearizable. Of the cluster, it tells only whether that accepts writes.
func (s departureServer) tenantStatus(ctx context.Context, id uint64) (*adminpb.FollowStatus, error) {
	revision, err := s.Router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return nil, proxy.ToGRPC(err)
	}
	c, err := s.Guard.Authenticated(ctx)
	if err != nil {
		return nil, proxy.ToGRPC(err)
	}
	t := c.Space.Tenant()
	if t.GetId() != id {
		return nil, guard.ErrLeftTenant
	}
	st := &adminpb.FollowStatus{Revision: revision, FenceObstacle: tenancy.DepartureObstacle(t)}
	if errors.Is(c.MayChangeTenant(), guard.ErrPermissionDenied) {
		st.FenceObstacle = fmt.Sprintf("the user may only read tenant %q, and so cannot fence it", t.Name)
	}
	switch mode := s.state().Mode; {
	case mode == standby.Fenced:
		st.Phase = adminpb.FollowPhase_FOLLOW_PHASE_FENCED
	case mode != standby.Primary, t.Import != nil:
		st.Phase = adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING
	case tenancy.Fenced(t):
		st.Phase, st.FenceToken = adminpb.FollowPhase_FOLLOW_PHASE_FENCED, t.Departure.Token
	}
	return st, nil
}
