package grpcsource

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Identify asks all endpoints at once, and keeps the first that answers for the expected cluster. A
// gRPC proxy is the last choice. After expbackoff.ErrConnecting it may be called again.
func (s *source) Identify(t *background.Task) (standby.SourceIdentity, error) {
	type answer struct {
		member *member
		id     standby.SourceIdentity
		err    error
	}
	var connecting atomic.Bool
	answers := make(chan answer, len(s.members))
	for _, m := range s.members {
		go func() {
			id, err := call(t, m, identifyTimeout, func(ctx context.Context) (standby.SourceIdentity, error) {
				needsHandshake := m.tls != nil && m.conn.GetState() != connectivity.Ready
				id, err := m.identify(ctx)
				if needsHandshake && ctx.Err() != nil {
					connecting.Store(true)
				}
				return id, err
			})
			answers <- answer{m, id, err}
		}()
	}
	keep := func(a answer) (standby.SourceIdentity, error) {
		s.member, s.hawser = a.member, a.id.Hawser
		for _, m := range s.members {
			if m != a.member {
				_ = m.conn.Close()
			}
		}
		return a.id, nil
	}
	var denied error
	var failures []string
	var strangers, proxies []answer
	for range s.members {
		a := <-answers
		switch {
		case a.err != nil:
		case s.expected != 0 && a.id.ClusterID != s.expected:
			strangers, a.err = append(strangers, a), a.member.explain(wrongCluster(a.id.ClusterID, s.expected))
		case a.id.Proxy:
			proxies = append(proxies, a)
			continue
		default:
			return keep(a)
		}
		if failures = append(failures, a.err.Error()); errors.Is(a.err, follow.ErrDenied) {
			denied = a.err
		}
	}
	if len(proxies) > 0 {
		return keep(proxies[0])
	}
	// While an endpoint is silent, the expected cluster may still exist.
	if len(strangers) == len(s.members) {
		return keep(strangers[0])
	}
	if denied != nil {
		return standby.SourceIdentity{}, denied
	}
	err := fmt.Errorf("cannot reach the source: %s", strings.Join(failures, "; "))
	if connecting.Load() {
		err = fmt.Errorf("%w (%w)", err, expbackoff.ErrConnecting)
	}
	return standby.SourceIdentity{}, err
}

func wrongCluster(id, expected uint64) error {
	return fmt.Errorf("it belongs to cluster %x, not %x", id, expected)
}

// identify succeeds only for root or a tenant's user, and only on a member that has a quorum.
func (m *member) identify(ctx context.Context) (id standby.SourceIdentity, err error) {
	if id, err = m.identifyServer(ctx); err != nil || !m.presented.Load() {
		return id, err
	}
	enabled, err := m.authEnabled(ctx)
	id.WantsCertificate, id.OnlyCertificates = true, !enabled
	return id, err
}

func (m *member) identifyServer(ctx context.Context) (id standby.SourceIdentity, err error) {
	info, err := adminpb.NewAdminClient(m.conn).ServerInfo(ctx, &adminpb.ServerInfoRequest{})
	if status.Code(err) == codes.Unimplemented {
		return m.identifyEtcd(ctx)
	} else if err != nil {
		return id, err
	}
	if info.OfTenant {
		return m.identifyTenant(ctx, info.ClusterId)
	}
	m.clusterID.Store(info.ClusterId)
	id = standby.SourceIdentity{ClusterID: info.ClusterId, Version: info.Version, Hawser: true}
	id.Status, err = m.followStatus(ctx)
	return id, err
}

// followStatus returns a Hawser's own, linearizably.
func (m *member) followStatus(ctx context.Context) (*adminpb.FollowStatus, error) {
	st, err := adminpb.NewFollowClient(m.conn).GetFollowStatus(ctx, &adminpb.GetFollowStatusRequest{})
	if st.GetStale() {
		return nil, errors.New("the member has no quorum")
	}
	return st, err
}

func (m *member) identifyEtcd(ctx context.Context) (id standby.SourceIdentity, err error) {
	roles, err := pb.NewAuthClient(m.conn).RoleList(ctx, &pb.AuthRoleListRequest{})
	if err != nil {
		return id, err
	}
	st, err := pb.NewMaintenanceClient(m.conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return id, err
	}
	var major, minor int
	if _, err := fmt.Sscanf(st.Version, "%d.%d", &major, &minor); err != nil || major != 3 || minor < 4 {
		return id, fmt.Errorf("it runs etcd %.20q, and the source must be etcd 3.4 or later", st.Version)
	}
	id = standby.SourceIdentity{ClusterID: st.Header.GetClusterId(), Version: st.Version, StorageVersion: st.StorageVersion}
	id.HasTenantRoles = slices.ContainsFunc(roles.Roles, func(role string) bool { return strings.HasPrefix(role, "tenant:") })
	if minor == 4 {
		if id.HidesAuthChanges, err = m.authEnabled(ctx); err != nil {
			return id, err
		}
	}
	id.Proxy, err = m.isProxy(ctx)
	return id, err
}

// isProxy recognizes etcd's gRPC proxy, which keeps the text of an error and drops its code.
func (m *member) isProxy(ctx context.Context) (bool, error) {
	_, err := pb.NewKVClient(m.conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, CountOnly: true, Serializable: true, Revision: math.MaxInt64})
	if !hasText(err, rpctypes.ErrFutureRev) {
		return false, err
	}
	return status.Code(err) == codes.Unknown, nil
}

// hasText compares an error of the source with one of etcd's, whatever its code.
func hasText(err, etcds error) bool { return status.Convert(err).Message() == etcds.Error() }

// authEnabled makes an anonymous read if it must, because etcd 3.4 has no call for this.
func (m *member) authEnabled(ctx context.Context) (bool, error) {
	resp, err := pb.NewAuthClient(m.conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
	if status.Code(err) != codes.Unimplemented {
		return resp.GetEnabled(), err
	}
	if _, err = m.current(asClient(ctx, "")); needsLogin(err) {
		return true, nil
	}
	return false, err
}
