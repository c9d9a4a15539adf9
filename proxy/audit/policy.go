package audit

import (
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/electionpb"
)

// ConsoleOverview names the console's main call, which is no gRPC method.
const ConsoleOverview = "/hawser.console/Overview"

// class says when a call is recorded.
type class int

const (
	// always is the class of every call that is not listed, so a new one cannot escape the log.
	always class = iota
	// read calls are recorded with Config.Reads, or when they are denied.
	read
	never
)

var classes = map[string]class{
	healthpb.Health_Check_FullMethodName: never,
	healthpb.Health_List_FullMethodName:  never,
	healthpb.Health_Watch_FullMethodName: never,

	pb.KV_Range_FullMethodName:                 read,
	pb.KV_RangeStream_FullMethodName:           read,
	pb.Watch_Watch_FullMethodName:              read,
	pb.Lease_LeaseKeepAlive_FullMethodName:     read,
	pb.Lease_LeaseTimeToLive_FullMethodName:    read,
	pb.Lease_LeaseLeases_FullMethodName:        read,
	pb.Cluster_MemberList_FullMethodName:       read,
	pb.Maintenance_Status_FullMethodName:       read,
	pb.Maintenance_Hash_FullMethodName:         read,
	pb.Maintenance_HashKV_FullMethodName:       read,
	pb.Auth_AuthStatus_FullMethodName:          read,
	pb.Auth_UserGet_FullMethodName:             read,
	pb.Auth_UserList_FullMethodName:            read,
	pb.Auth_RoleGet_FullMethodName:             read,
	pb.Auth_RoleList_FullMethodName:            read,
	electionpb.Election_Leader_FullMethodName:  read,
	electionpb.Election_Observe_FullMethodName: read,

	adminpb.Admin_ListRanges_FullMethodName:    read,
	adminpb.Admin_DescribeRange_FullMethodName: read,
	adminpb.Admin_ListNodes_FullMethodName:     read,
	adminpb.Admin_UpgradeStatus_FullMethodName: read,
	adminpb.Admin_ListJobs_FullMethodName:      read,
	adminpb.Admin_ClusterStatus_FullMethodName: read,
	adminpb.Admin_GetSettings_FullMethodName:   read,
	adminpb.Admin_ListRules_FullMethodName:     read,
	adminpb.Admin_PlanRebalance_FullMethodName: read,
	adminpb.Admin_Usage_FullMethodName:         read,
	adminpb.Admin_Top_FullMethodName:           read,
	adminpb.Admin_HeatMap_FullMethodName:       read,
	adminpb.Admin_RangeMap_FullMethodName:      read,
	adminpb.Events_ListEvents_FullMethodName:   read,
	adminpb.Quotas_ListQuotas_FullMethodName:   read,
	adminpb.Quotas_ListLimits_FullMethodName:   read,
	adminpb.Admin_ServerInfo_FullMethodName:    read,
	ConsoleOverview:                            read,

	adminpb.Follow_GetFollowStatus_FullMethodName:    read,
	adminpb.TenantMoves_GetMoveStatus_FullMethodName: read,
	adminpb.Past_DescribePast_FullMethodName:         read,
	adminpb.Past_KeyVersions_FullMethodName:          read,
	adminpb.Holds_Hold_FullMethodName:                read,
	adminpb.Tenants_ListTenants_FullMethodName:       read,
}

func classOf(method string, req any) class {
	reads := false
	switch q := req.(type) {
	case *pb.TxnRequest:
		reads = (&mvcc.Request{Txn: q}).IsReadOnly()
	case *pb.AlarmRequest:
		reads = q.Action == pb.AlarmRequest_GET
	}
	if reads {
		return read
	}
	return classes[method]
}

// denials end the errors of calls that lack credentials or permissions. The text is all that the
// lock and election services keep of an error, and the codes of some are shared with other errors.
var denials = []string{
	rpctypes.ErrPermissionDenied.Error(), rpctypes.ErrInvalidAuthToken.Error(), rpctypes.ErrAuthOldRevision.Error(),
	rpctypes.ErrUserEmpty.Error(), rpctypes.ErrAuthFailed.Error(), "password was given for no password user",
}

func isDenial(err error) bool {
	if err == nil {
		return false
	}
	message := err.Error()
	return slices.ContainsFunc(denials, func(d string) bool { return strings.HasSuffix(message, d) })
}
