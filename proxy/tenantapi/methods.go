package tenantapi

import (
	"context"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/guard"
)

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

// CheckMethod rejects a tenant's user for a method that does not handle tenants.
func (g *Gates) CheckMethod(ctx context.Context, method string) error {
	if g.Guard.View().Tenants() == nil || tenantMethods[method] {
		return nil
	}
	c, _ := g.Guard.Who(ctx) // The handler reports a bad token.
	if c.InTenant() {
		return proxy.ToGRPC(g.Guard.Count(guard.ErrPermissionDenied))
	}
	return nil
}

var errOtherTenant = status.Error(codes.FailedPrecondition,
	"hawser: the follower's user has left the tenant that it follows, or an import has replaced that tenant")

// CheckDeparture rejects a call whose tenancy.DepartureHeader names another tenant than the caller's.
func (g *Gates) CheckDeparture(ctx context.Context, _ string) error {
	if named := metadata.ValueFromIncomingContext(ctx, tenancy.DepartureHeader); len(named) > 0 {
		// The handler reports a missing or bad token.
		if c, _ := g.Guard.Who(ctx); (c.User != "" || !c.View.Enabled()) && named[0] != strconv.FormatUint(tenancy.DepartureClusterID(g.ClusterID, c.Space.Tenant()), 16) {
			return errOtherTenant
		}
	}
	return nil
}
