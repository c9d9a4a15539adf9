package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// measureTimeout is how long a list waits for the use of its quotas, or for a quorum.
const measureTimeout = 2 * time.Second

// Policy is a server's copy of the quotas and limits.
type Policy interface {
	// Current returns them. The result is immutable, and may be nil.
	Current() *placementpb.Policy
	// Quotas returns those that overlap a prefix, with the use of all that it measures before ctx ends.
	Quotas(ctx context.Context, prefix []byte) []*adminpb.Quota
}

func (s *Service) changePolicy(ctx context.Context, c *placementpb.PolicyChange) error {
	_, err := s.askPlanner(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET_POLICY, Policy: c})
	return err
}

// SetQuota sets, changes or removes the quota of a prefix.
func (s *Service) SetQuota(ctx context.Context, r *adminpb.SetQuotaRequest) (*adminpb.SetQuotaResponse, error) {
	quota := &placementpb.PrefixQuota{Prefix: r.Prefix, Bytes: r.Bytes, Keys: r.Keys}
	return &adminpb.SetQuotaResponse{}, s.changePolicy(ctx, &placementpb.PolicyChange{Subject: &placementpb.PolicyChange_Quota{Quota: quota}})
}

// ListQuotas returns quotas with their use.
func (s *Service) ListQuotas(ctx context.Context, r *adminpb.ListQuotasRequest) (*adminpb.ListQuotasResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	s.catchUp(ctx)
	return &adminpb.ListQuotasResponse{Quotas: s.measuredQuotas(ctx, r.Prefix)}, nil
}

// measuredQuotas returns the quotas that overlap a prefix.
func (s *Service) measuredQuotas(ctx context.Context, prefix []byte) []*adminpb.Quota {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	return s.Policy.Quotas(ctx, prefix)
}

// SetLimit sets, changes or removes the limits of a user.
func (s *Service) SetLimit(ctx context.Context, r *adminpb.SetLimitRequest) (*adminpb.SetLimitResponse, error) {
	l := cmp.Or(r.Limit, &adminpb.Limit{})
	limit := &placementpb.UserLimit{User: l.User, RequestsPerSecond: l.RequestsPerSecond, BytesPerSecond: l.BytesPerSecond, Watchers: l.Watchers, Leases: l.Leases}
	return &adminpb.SetLimitResponse{}, s.changePolicy(ctx, &placementpb.PolicyChange{Subject: &placementpb.PolicyChange_Limit{Limit: limit}})
}

// ListLimits returns the limits of all users.
func (s *Service) ListLimits(ctx context.Context, _ *adminpb.ListLimitsRequest) (*adminpb.ListLimitsResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	s.catchUp(ctx)
	resp := &adminpb.ListLimitsResponse{}
	for _, l := range s.Policy.Current().GetLimits() {
		resp.Limits = append(resp.Limits, &adminpb.Limit{User: l.User, RequestsPerSecond: l.RequestsPerSecond, BytesPerSecond: l.BytesPerSecond, Watchers: l.Watchers, Leases: l.Leases})
	}
	return resp, nil
}
