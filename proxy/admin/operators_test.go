package admin

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestStatusOfATroubledClusterHidesKeys(t *testing.T) {
	following := &adminpb.FollowStatus{Phase: adminpb.FollowPhase_FOLLOW_PHASE_HALTED, Error: "secret1", Promotion: &adminpb.FollowPromotion{Error: "secret2"}}
	v := &clusterView{
		quorum: true, nodes: &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1}, {NodeId: 2}}}, loads: map[uint64]*placementpb.NodeLoad{1: {}},
		ranges:  []*rangepb.RangeDescriptor{{RangeId: 1, Start: []byte("secret3"), End: []byte("secret4"), Replicas: []*rangepb.Replica{{NodeId: 2}}}},
		planner: &placementpb.PlacementStatus{Stores: []*placementpb.StoreStatus{{NodeId: 1, UnfitReason: "snapshots-fail", Unfit: "secret5"}}},
		backup:  &adminpb.BackupStatus{Error: "secret6"}, follow: following, moves: []*adminpb.TenantMove{{Tenant: "a", Status: following}},
	}
	whole := v.status()
	for _, digit := range "123456" {
		if !strings.Contains(whole.String(), "secret"+string(digit)) {
			t.Errorf("root does not see secret%c: %v", digit, whole)
		}
	}
	v.hideKeys()
	if st := v.status(); strings.Contains(st.String()+v.rangeMap(&adminpb.RangeMapRequest{}).String(), "secret") || len(st.Problems) != len(whole.Problems) {
		t.Errorf("an operator sees %v", st)
	}
}
