package admin

import (
	"context"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// inspectService reports usage, traffic and events.
type inspectService struct {
	adminpb.UnsafeEventsServer
	*cluster
}

// Usage returns the keys and bytes under a prefix, and the quotas and tenants that overlap it.
func (s *inspectService) Usage(ctx context.Context, r *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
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
func (s *inspectService) Top(ctx context.Context, r *adminpb.TopRequest) (*adminpb.TopResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	return s.Inspector.Top(ctx, r)
}

// HeatMap returns the traffic by key span and time.
func (s *inspectService) HeatMap(ctx context.Context, r *adminpb.HeatMapRequest) (*adminpb.HeatMapResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	return s.Inspector.HeatMap(ctx, r)
}

// ListEvents returns the last events of the cluster.
func (s *inspectService) ListEvents(ctx context.Context, r *adminpb.ListEventsRequest) (*adminpb.ListEventsResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	return s.Inspector.Events(ctx, r)
}
