package admin

import (
	"context"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

type allowRoot struct{ denyAll }

func (allowRoot) AsRoot(_ context.Context, do func(uint64) error) error { return do(0) }

// unknownVersion is that of a server before its first cut.
type unknownVersion struct{ ClusterVersion }

func (unknownVersion) Current() placementpb.Version { return 0 }

type storedDefaults struct {
	Cluster
	defaults *placementpb.TenantDefaults
}

func (s storedDefaults) Ask(context.Context, *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	return &placementpb.PlacementResult{Status: &placementpb.PlacementStatus{Settings: &placementpb.Settings{TenantDefaults: s.defaults}}}, nil
}

func TestDefaultsApplyBeforeTheServerKnowsTheClusterVersion(t *testing.T) {
	for _, stored := range []*placementpb.TenantDefaults{nil, {Leases: new(int64(7))}} {
		s := New(Config{
			Access: allowRoot{}, ClusterVersion: unknownVersion{}, Cluster: storedDefaults{defaults: stored},
			Leader: func() uint64 { return 0 },
		})
		got, _, err := s.tenantService.defaults.withDefaults(t.Context(), &adminpb.CreateTenantRequest{Name: "t"})
		if err != nil || got.GetLimit().GetLeases() != stored.GetLeases() {
			t.Errorf("with the defaults %v: %v, %v", stored, got, err)
		}
		if stored == nil && got.GetHistoryQuota() != nil {
			t.Errorf("%v has a history quota, which cluster version 4 rejects", got)
		}
	}
}
