package proxy

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// This file has the guard's rules for tenants (R15). Package tenant translates.

// Floors are the compacted revisions of tenants.
type Floors interface {
	// Floor returns the highest floor in [start, end), or -1. An empty end is that of the keyspace.
	Floor(tenants *placementpb.TenantSet, start, end []byte) int64
	// FloorRemains reports whether a floor that outlives the tenants is above the cluster's compacted revision.
	FloorRemains() bool
	// FlooredTo returns the revision up to which only the floors hide the placeholders of a load, or 0.
	FlooredTo() int64
}

var (
	errPermissionDenied = authRefusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
	// errTenantChanged makes a request start over, because it was translated for another tenant, or without its lease secret.
	errTenantChanged = errors.New("proxy: the caller's tenant has changed")
	// errLeftTenant ends a stream. clientv3 does not resume after its code.
	errLeftTenant   = status.Error(codes.PermissionDenied, "hawser: the user has joined or left a tenant: etcdserver: permission denied")
	errTenantBehind = status.Error(codes.Unavailable, "hawser: this server has not caught up with the creation of the tenant")
)

func spaceOf(v AuthView, user string) tenant.Space { return tenant.Of(v.TenantOf(user)) }

// principal names the caller for admission. The users of a tenant have one share between them.
func (c *caller) principal() string {
	if t := c.space.Tenant(); t != nil {
		return "tenant " + t.Name
	}
	return c.User
}

// adminOrTenant returns a caller who is root, or the user of a tenant.
func (g *Guard) adminOrTenant(ctx context.Context) (caller, error) {
	c, err := g.authenticated(ctx)
	if err != nil || c.space.ID() != 0 {
		return c, err
	}
	return c, g.count(c.view.Admin(c.User))
}

// mayChangeTenant rejects a tenant's read-only user, for a call that names no key.
func (c *caller) mayChangeTenant() error {
	if t := c.space.Tenant(); t != nil {
		return c.mayWrite(t.Prefix, nil)
	}
	return nil
}

// moved reports whether the caller's tenant has changed since the check, or been replaced by an import. It is for answers that carry
// no permit: the cut with a change reaches a server before the answer to any later request.
// A caller from before authentication was turned on has moved once there is any tenant. A live move replaces nothing (R19).
func (g *Guard) moved(c *caller) bool {
	v := g.auth.View()
	if v == c.view {
		return false
	}
	now, was := spaceOf(v, c.User).Tenant(), c.space.Tenant()
	if c.move != nil {
		return now.GetId() != was.GetId() || !c.move.Covers(now)
	}
	return now.GetId() != was.GetId() || now.GetImport() != nil || now.GetCreated() != was.GetCreated() || !c.view.Enabled() && v.Tenants() != nil
}

// hasFloors reports whether some keys may be compacted further than the cluster.
func (g *Guard) hasFloors(v AuthView) bool {
	return v.Tenants() != nil || g.auth.FloorRemains()
}

// floorsFor returns the floors that bind a caller, or nil if there are none. A standby and a backup
// copy all history that the cluster still has, but no placeholders of a load.
func (g *Guard) floorsFor(ctx context.Context, c *caller) func(start, end []byte) int64 {
	if !g.hasFloors(c.view) {
		return nil
	}
	floors, tenants := g.auth, c.view.Tenants()
	if !followwire.FromFollower(ctx) || c.view.Admin(c.User) != nil {
		return func(start, end []byte) int64 { return floors.Floor(tenants, start, end) }
	}
	loaded := floors.FlooredTo()
	if loaded == 0 {
		return nil
	}
	return func(start, end []byte) int64 { return min(floors.Floor(tenants, start, end), loaded) }
}

// aboveFloors applies the floors to a stored request. For a linearizable one it first asks the
// sequencer, whose answer follows the cuts with all acknowledged compactions.
func (s *kvServer) aboveFloors(ctx context.Context, c *caller, req *mvcc.Request) (*mvcc.Request, error) {
	if !tenant.NamesRevision(req) {
		return req, nil
	}
	floor := s.Guard.floorsFor(ctx, c)
	if floor == nil {
		return req, nil
	}
	if !req.IsSerializable() {
		if _, err := s.Router.Confirm(ctx, s.Guard.permit(c, true)); err != nil {
			return nil, err
		}
	}
	return tenant.AboveFloors(req, floor)
}

// streamAfterCreation keeps a tenant's RangeStream from reading a state before the tenant's creation, by changing the
// stored request. The result cannot be checked, because its revision comes only with the last chunk.
func (s *kvServer) streamAfterCreation(space tenant.Space, stored *pb.RangeRequest) error {
	t := space.Tenant()
	if t == nil {
		return nil
	}
	if s.Standby.State().Mode != standby.Primary && s.Router.LocalRevision() < t.Created {
		return tenancy.ErrBehind
	}
	stored.Serializable = false
	return nil
}

// describeTenant replaces the sizes of a status with those of the caller's tenant.
func (s *maintenanceServer) describeTenant(ctx context.Context, t *placementpb.Tenant, resp *pb.StatusResponse) (err error) {
	leave, err := s.gate.enterLease(ctx, admission.Read)
	if err != nil {
		return err
	}
	defer leave(&err)
	usage, err := s.Inspector.Usage(ctx, &adminpb.UsageRequest{Prefix: t.Prefix})
	if err != nil {
		return err
	}
	resp.DbSize = max(usage.GetRoot().GetBytes(), 1) // etcdctl divides by it
	resp.DbSizeInUse = resp.DbSize
	policy := s.Policy.Current()
	if at := policy.QuotaOf(t.Prefix); at >= 0 && policy.Quotas[at].GetBytes() > 0 {
		resp.DbSizeQuota = policy.Quotas[at].GetBytes()
	}
	return nil
}

// tenantMethods are the calls that handle a tenant's users. All others reject them, so that a call
// which is added later exposes nothing.
var tenantMethods = map[string]bool{
	pb.KV_Range_FullMethodName: true, pb.KV_RangeStream_FullMethodName: true, pb.KV_Put_FullMethodName: true,
	pb.KV_DeleteRange_FullMethodName: true, pb.KV_Txn_FullMethodName: true, pb.KV_Compact_FullMethodName: true,
	pb.Watch_Watch_FullMethodName: true,

	pb.Lease_LeaseGrant_FullMethodName: true, pb.Lease_LeaseRevoke_FullMethodName: true, pb.Lease_LeaseKeepAlive_FullMethodName: true,
	pb.Lease_LeaseTimeToLive_FullMethodName: true, pb.Lease_LeaseLeases_FullMethodName: true,

	// These call the services above as the caller.
	lpb.Lock_Lock_FullMethodName: true, lpb.Lock_Unlock_FullMethodName: true,
	epb.Election_Campaign_FullMethodName: true, epb.Election_Proclaim_FullMethodName: true, epb.Election_Resign_FullMethodName: true,
	epb.Election_Leader_FullMethodName: true, epb.Election_Observe_FullMethodName: true,

	pb.Cluster_MemberList_FullMethodName: true, pb.Maintenance_Status_FullMethodName: true, pb.Maintenance_Snapshot_FullMethodName: true,
	adminpb.Admin_ServerInfo_FullMethodName: true, adminpb.Admin_Backup_FullMethodName: true,
	adminpb.Past_DescribePast_FullMethodName: true, adminpb.Past_KeyVersions_FullMethodName: true,
	adminpb.Follow_GetFollowStatus_FullMethodName: true, adminpb.Follow_Fence_FullMethodName: true,
	// Only root may change alarms. The list is in the status too, and `etcdctl endpoint health` reads it.
	pb.Maintenance_Alarm_FullMethodName: true,

	// These need no login.
	pb.Auth_Authenticate_FullMethodName: true, pb.Auth_AuthStatus_FullMethodName: true,
	healthpb.Health_Check_FullMethodName: true, healthpb.Health_List_FullMethodName: true, healthpb.Health_Watch_FullMethodName: true,
}

func (g *Guard) checkTenantMethod(ctx context.Context, method string) error {
	if g.auth.View().Tenants() == nil || tenantMethods[method] {
		return nil
	}
	if c, _ := g.who(ctx); c.space.ID() != 0 { // the handler reports a bad token
		return toGRPC(g.count(errPermissionDenied))
	}
	return nil
}
