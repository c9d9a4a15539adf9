package admin

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// inspectService shows what the cluster stores, who uses it, and what has happened in it.
type inspectService struct {
	access    Access
	inspector *inspect.Inspector
	history   *usage.Cluster
	policy    Policy
	tenants   tenantDescriber
	router    directorySource
	cluster   loadSource
	members   memberList
}

// Usage returns the keys and bytes under a prefix, and the quotas and tenants that overlap it.
func (s *inspectService) Usage(ctx context.Context, r *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	quotas := make(chan []*adminpb.Quota, 1)
	go func() { quotas <- measuredQuotas(ctx, s.policy, r.Prefix) }()
	resp, err := s.inspector.Usage(ctx, r)
	measured := <-quotas
	if err == nil {
		resp.Quotas = measured
		resp.Tenants = s.tenants.Describe(r.Prefix)
		addSizes(ctx, s.history, resp.Tenants)
	}
	return resp, err
}

// Top returns the busiest prefixes, keys and clients. Only root is told the ranges of the first two.
func (s *inspectService) Top(ctx context.Context, r *adminpb.TopRequest) (*adminpb.TopResponse, error) {
	hideKeys, err := checkViewer(ctx, s.access)
	if err != nil {
		return nil, err
	}
	if hideKeys && len(r.Prefix) > 0 { // Its traffic would confirm a guess.
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	asking, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	leaders := make(chan map[uint64]uint64, 1)
	go func() { leaders <- rangeLeaders(askLoads(asking, s.cluster)) }()
	resp, err := s.inspector.Top(ctx, r)
	if err != nil {
		return nil, err
	}
	if hideKeys {
		hideTopKeys(resp)
	} else if d := s.router.Directory(); d != nil {
		locateTop(resp, d.All(), <-leaders, s.members.List())
	}
	return resp, nil
}

// HeatMap returns the traffic by key span and time.
func (s *inspectService) HeatMap(ctx context.Context, r *adminpb.HeatMapRequest) (*adminpb.HeatMapResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	return s.inspector.HeatMap(ctx, r)
}

// ListEvents returns the last events of the cluster.
func (s *inspectService) ListEvents(ctx context.Context, r *adminpb.ListEventsRequest) (*adminpb.ListEventsResponse, error) {
	hideKeys, err := checkViewer(ctx, s.access)
	if err != nil {
		return nil, err
	}
	resp, err := s.inspector.Events(ctx, r)
	if err == nil && hideKeys {
		resp = inspect.WithoutKeys(resp)
	}
	return resp, err
}

// UserConnections lists a user's connections to all servers, and ends them if that is asked for.
func (s *inspectService) UserConnections(ctx context.Context, r *adminpb.UserConnectionsRequest) (*adminpb.UserConnectionsResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if r.User == "" {
		return nil, status.Error(codes.InvalidArgument, "hawser: name a user")
	}
	s.access.SpareConnection(ctx, r.User) // The answer needs it.
	return s.inspector.UserConnections(ctx, r), nil
}
