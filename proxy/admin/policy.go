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

// policyService serves the quotas of prefixes and the limits of users.
type policyService struct {
	access  Access
	planner *plannerClient
	policy  Policy
	router  confirmer
}

// SetQuota sets, changes or removes the quota of a prefix.
func (s *policyService) SetQuota(ctx context.Context, r *adminpb.SetQuotaRequest) (*adminpb.SetQuotaResponse, error) {
	quota := &placementpb.PrefixQuota{Prefix: r.Prefix, Bytes: r.Bytes, Keys: r.Keys}
	return &adminpb.SetQuotaResponse{}, s.planner.changePolicy(ctx, &placementpb.PolicyChange{Subject: &placementpb.PolicyChange_Quota{Quota: quota}})
}

// ListQuotas returns quotas with their use.
func (s *policyService) ListQuotas(ctx context.Context, r *adminpb.ListQuotasRequest) (*adminpb.ListQuotasResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	catchUp(ctx, s.router)
	return &adminpb.ListQuotasResponse{Quotas: measuredQuotas(ctx, s.policy, r.Prefix)}, nil
}

// measuredQuotas returns the quotas that overlap a prefix.
func measuredQuotas(ctx context.Context, policy Policy, prefix []byte) []*adminpb.Quota {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	return policy.Quotas(ctx, prefix)
}

// SetLimit sets, changes or removes the limits of a user.
func (s *policyService) SetLimit(ctx context.Context, r *adminpb.SetLimitRequest) (*adminpb.SetLimitResponse, error) {
	l := cmp.Or(r.Limit, &adminpb.Limit{})
	limit := &placementpb.UserLimit{User: l.User, RequestsPerSecond: l.RequestsPerSecond, BytesPerSecond: l.BytesPerSecond, Watchers: l.Watchers, Leases: l.Leases}
	return &adminpb.SetLimitResponse{}, s.planner.changePolicy(ctx, &placementpb.PolicyChange{Subject: &placementpb.PolicyChange_Limit{Limit: limit}})
}

// ListLimits returns the limits of all users.
func (s *policyService) ListLimits(ctx context.Context, _ *adminpb.ListLimitsRequest) (*adminpb.ListLimitsResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	catchUp(ctx, s.router)
	resp := &adminpb.ListLimitsResponse{}
	for _, l := range s.policy.Current().GetLimits() {
		resp.Limits = append(resp.Limits, &adminpb.Limit{User: l.User, RequestsPerSecond: l.RequestsPerSecond, BytesPerSecond: l.BytesPerSecond, Watchers: l.Watchers, Leases: l.Leases})
	}
	return resp, nil
}
