package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy/history"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// inspectService reports usage, traffic and events.
type inspectService struct {
	adminpb.UnsafeEventsServer
	access    Access
	inspector *inspect.Inspector
	policy    Policy
	tenants   Tenants
	history   *history.Cluster
}

// mayInspect returns the error for a caller who is not root, or a server without statistics.
func (s *inspectService) mayInspect(ctx context.Context) error {
	if err := s.access.CheckRoot(ctx); err != nil {
		return err
	}
	if s.inspector == nil {
		return status.Error(codes.Unimplemented, "hawser: this server keeps no statistics")
	}
	return nil
}

// Usage returns the keys and bytes under a prefix, and the quotas and tenants that overlap it.
func (s *inspectService) Usage(ctx context.Context, r *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
	if err := s.mayInspect(ctx); err != nil {
		return nil, err
	}
	quotas := make(chan []*adminpb.Quota, 1)
	go func() { quotas <- measuredQuotas(ctx, s.policy, r.Prefix) }()
	resp, err := s.inspector.Usage(ctx, r)
	if measured := <-quotas; err == nil {
		resp.Quotas = measured
		if s.tenants != nil {
			resp.Tenants = s.tenants.Describe(r.Prefix)
			addSizes(ctx, s.history, resp.Tenants)
		}
	}
	return resp, err
}

// Top returns the busiest prefixes, keys and clients.
func (s *inspectService) Top(ctx context.Context, r *adminpb.TopRequest) (*adminpb.TopResponse, error) {
	if err := s.mayInspect(ctx); err != nil {
		return nil, err
	}
	return s.inspector.Top(ctx, r)
}

// HeatMap returns the traffic by key span and time.
func (s *inspectService) HeatMap(ctx context.Context, r *adminpb.HeatMapRequest) (*adminpb.HeatMapResponse, error) {
	if err := s.mayInspect(ctx); err != nil {
		return nil, err
	}
	return s.inspector.HeatMap(ctx, r)
}

// ListEvents returns the last events of the cluster.
func (s *inspectService) ListEvents(ctx context.Context, r *adminpb.ListEventsRequest) (*adminpb.ListEventsResponse, error) {
	if err := s.mayInspect(ctx); err != nil {
		return nil, err
	}
	return s.inspector.Events(ctx, r)
}
