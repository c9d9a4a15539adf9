package admin

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the cluster settings for new tenants. They are copied at a creation, so changing
// them leaves the existing tenants alone.

// checkTenantDefaults rejects the defaults, which may be nil, that no tenant can have.
func checkTenantDefaults(d *adminpb.TenantDefaults) error {
	bounds := []int64{d.GetQuotaBytes(), d.GetQuotaKeys(), d.GetRequestsPerSecond(), d.GetBytesPerSecond(), d.GetWatchers(), d.GetLeases(), d.GetHistoryBytes()}
	switch retention := d.GetRetentionSeconds(); {
	case slices.Min(bounds) < 0 || slices.Max(bounds) > placementpb.MaxPolicyValue:
		return status.Errorf(codes.InvalidArgument, "hawser: a tenant's bounds must not be negative or above %d", int64(placementpb.MaxPolicyValue))
	case retention < 0 || retention > placementpb.MaxRetentionSeconds:
		return status.Error(codes.InvalidArgument, "hawser: tenant-retention must be between a second and 366 days")
	}
	return nil
}

// tenantDefaults returns the stored defaults, which may be nil, with the retention filled in.
func tenantDefaults(stored *placementpb.TenantDefaults) *adminpb.TenantDefaults {
	d := &adminpb.TenantDefaults{}
	copySettings(d.ProtoReflect(), stored.ProtoReflect())
	d.RetentionSeconds = new(cmp.Or(d.GetRetentionSeconds(), placementpb.DefaultRetentionSeconds))
	return d
}

// tenantDefaulter gives a new tenant the defaults of the cluster settings.
type tenantDefaulter struct {
	planner *plannerClient
	policy  Policy
}

// withDefaults returns a copy of a request with the defaults for what it leaves out, and the quota for its prefix or nil.
func (s *tenantDefaulter) withDefaults(ctx context.Context, r *adminpb.CreateTenantRequest) (*adminpb.CreateTenantRequest, *placementpb.PrefixQuota, error) {
	current, err := s.planner.ask(ctx, &placementpb.PlacementRequest{})
	if err != nil {
		return nil, nil, err
	}
	stored := current.Status.GetSettings().GetTenantDefaults()
	if stored == nil {
		return r, nil, nil
	}
	d := tenantDefaults(stored)
	all := &adminpb.CreateTenantRequest{
		RetentionSeconds: d.GetRetentionSeconds(),
		HistoryQuota:     &adminpb.HistoryQuota{Bytes: d.HistoryBytes},
		Limit:            &adminpb.Limit{RequestsPerSecond: d.RequestsPerSecond, BytesPerSecond: d.BytesPerSecond, Watchers: d.Watchers, Leases: d.Leases},
	}
	proto.Merge(all, r)
	if d.GetQuotaBytes() == 0 && d.GetQuotaKeys() == 0 {
		return all, nil, nil
	}
	return all, &placementpb.PrefixQuota{Prefix: r.Prefix, Bytes: d.QuotaBytes, Keys: d.QuotaKeys}, nil
}

// setDefaultQuota gives a new tenant's prefix its quota, unless a quota overlaps it. That comes after the
// creation, which may be rejected because the prefix is another tenant's.
func (s *tenantDefaulter) setDefaultQuota(ctx context.Context, name string, quota *placementpb.PrefixQuota) error {
	if quota == nil || slices.ContainsFunc(s.policy.Current().GetQuotas(), func(q *placementpb.PrefixQuota) bool {
		return bytes.HasPrefix(q.Prefix, quota.Prefix) || bytes.HasPrefix(quota.Prefix, q.Prefix)
	}) {
		return nil
	}
	err := s.planner.changePolicy(ctx, &placementpb.PolicyChange{Subject: &placementpb.PolicyChange_Quota{Quota: quota}})
	if err != nil {
		return status.Errorf(codes.FailedPrecondition, "hawser: tenant %q was created, but may lack its quota; use `hawser quota set`: %s", name, status.Convert(err).Message())
	}
	return nil
}
