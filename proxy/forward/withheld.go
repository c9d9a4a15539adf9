package forward

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// This file keeps a follower's copy from anonymous clients if its source does. Each server decides for itself, because
// any may start with a port that the start of the following has not seen.

var errWithheld = status.Error(codes.FailedPrecondition, "hawser: this cluster has the copy of a source that demands a credential, and authentication "+
	"is off here; use a client certificate, or repeat `hawser follow start` with --allow-anonymous")

// openMethods show nothing of the copy. A start needs the source's credentials. A promotion is not among them, because it ends the rule.
var openMethods = map[string]bool{
	adminpb.Admin_ServerInfo_FullMethodName: true, adminpb.Preflight_CheckFollowing_FullMethodName: true,
	adminpb.Follow_StartFollowing_FullMethodName: true, adminpb.Follow_GetFollowStatus_FullMethodName: true,
	pb.Auth_Authenticate_FullMethodName: true, pb.Auth_AuthStatus_FullMethodName: true,
	pb.Cluster_MemberList_FullMethodName: true, pb.Maintenance_Status_FullMethodName: true,
	healthpb.Health_Check_FullMethodName: true, healthpb.Health_Watch_FullMethodName: true,
}

// withheld returns the error for a client without a certificate, or nil. With authentication on, the guard decides.
func (f *Follower) withheld() error {
	switch state := f.standby.State(); {
	case !state.RefuseAnonymous || f.Guard.View().Enabled():
		return nil
	case state.Mode == standby.Loading: // The source's users may be on their way.
		return standby.ErrLoading
	}
	return errWithheld
}

// Withhold returns that error if it applies to a call.
func (f *Follower) Withhold(ctx context.Context, method string) error {
	if err := f.withheld(); err != nil && !openMethods[method] && origin.LacksCertificate(ctx) {
		return err
	}
	return nil
}
