package admin

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// Usage returns the keys and bytes under a prefix, and the quotas and tenants that overlap it.
func (s *Service) Usage(ctx context.Context, r *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	quotas := make(chan []*adminpb.Quota, 1)
	go func() { quotas <- s.measuredQuotas(ctx, r.Prefix) }()
	resp, err := s.Inspector.Usage(ctx, r)
	if measured := <-quotas; err == nil {
		resp.Quotas = measured
		resp.Tenants = s.Tenants.Describe(r.Prefix)
		addSizes(ctx, s.History, resp.Tenants)
	}
	return resp, err
}

// Top returns the busiest prefixes, keys and clients.
func (s *Service) Top(ctx context.Context, r *adminpb.TopRequest) (*adminpb.TopResponse, error) {
	hideKeys, err := s.checkViewer(ctx)
	if err != nil {
		return nil, err
	}
	if hideKeys && len(r.Prefix) > 0 { // Its traffic would confirm a guess.
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	resp, err := s.Inspector.Top(ctx, r)
	if err == nil && hideKeys {
		hideTopKeys(resp)
	}
	return resp, err
}

// HeatMap returns the traffic by key span and time.
func (s *Service) HeatMap(ctx context.Context, r *adminpb.HeatMapRequest) (*adminpb.HeatMapResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	return s.Inspector.HeatMap(ctx, r)
}

// ListEvents returns the last events of the cluster.
func (s *Service) ListEvents(ctx context.Context, r *adminpb.ListEventsRequest) (*adminpb.ListEventsResponse, error) {
	hideKeys, err := s.checkViewer(ctx)
	if err != nil {
		return nil, err
	}
	resp, err := s.Inspector.Events(ctx, r)
	if err == nil && hideKeys {
		resp = inspect.WithoutKeys(resp)
	}
	return resp, err
}

// UserConnections lists a user's connections to all servers, and ends them if that is asked for.
func (s *Service) UserConnections(ctx context.Context, r *adminpb.UserConnectionsRequest) (*adminpb.UserConnectionsResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if r.User == "" {
		return nil, status.Error(codes.InvalidArgument, "hawser: name a user")
	}
	s.Access.SpareConnection(ctx, r.User) // The answer needs it.
	return s.Inspector.UserConnections(ctx, r), nil
}
