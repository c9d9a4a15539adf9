package grpcsource

import (
	"context"
	"errors"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// This file has what differs if the follower's user belongs to a tenant, which is then the source (R20).

// tenantAuth is the auth status of every tenant. It has no users to copy, and that never changes.
var tenantAuth = follow.AuthStatus{Revision: 1}

// A call that exceeds the tenant's limits is repeated after a pause that doubles.
const firstLimitPause, maxLimitPause = 10 * time.Millisecond, 500 * time.Millisecond

// identifyTenant describes the tenant that has a cluster ID, and binds the member's later calls to it.
func (m *member) identifyTenant(ctx context.Context, clusterID uint64) (id standby.SourceIdentity, err error) {
	m.tenant.Store(clusterID)
	header, err := m.current(ctx)
	if err != nil {
		return id, err
	}
	id = standby.SourceIdentity{ClusterID: clusterID, Host: header.GetClusterId(), Hawser: true}
	id.Status, err = m.followStatus(ctx)
	return id, err
}

func (m *member) isTenant() bool { return m.tenant.Load() != 0 }

// ofTenant has the source reject a call, other than a login, of a user who no longer belongs to the tenant with a cluster ID.
func ofTenant(ctx context.Context, method string, clusterID uint64) context.Context {
	if method == pb.Auth_Authenticate_FullMethodName {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, tenancy.DepartureHeader, strconv.FormatUint(clusterID, 16))
}

// MayFence returns the reason why a tenant would refuse a fence now.
func (s *source) MayFence(t *background.Task) error {
	if !s.isTenant() {
		return nil
	}
	st, err := call(t, s.member, callTimeout, s.followStatus)
	if obstacle := st.GetFenceObstacle(); obstacle != "" {
		return errors.New(obstacle)
	}
	return err
}
