package admin

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestSumsThatLackARangeAreUnknown(t *testing.T) {
	all := []uint64{1, 2, 3}
	v := healthyView(3, 3, all, all, all)
	v.planner.Bytes, v.planner.UnsizedRanges = 30, 1
	v.planner.Ranges = []*placementpb.RangeStats{{RangeId: 1, Bytes: 10}, {RangeId: 2, Bytes: 20}}
	if st := v.status(); st.Bytes != nil || st.Imbalance != nil || st.Nodes[0].Bytes != nil || len(st.Unknown) != 1 || st.Health != "healthy" {
		t.Errorf("the status is %v", st)
	}
	if c := v.rangeMap(&adminpb.RangeMapRequest{MaxColumns: 2}).Columns; c[0].GetBytes() != 10 || c[1].Bytes != nil || c[1].WritesPerSecond != nil {
		t.Errorf("the columns are %v", c)
	}
}
