package datadir

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A founder with ample space divides without the sizes, and must agree with one that has surveyed them.
func TestFoundersThatHoldAllNeedNoSizes(t *testing.T) {
	var data []planner.KeyBytes
	for i := range 1000 {
		data = append(data, planner.KeyBytes{Key: fmt.Appendf(nil, "%03d", i), Bytes: 1 << 30})
	}
	configuration := &placementpb.Configuration{Boundaries: [][]byte{[]byte("500")}}
	for _, replicas := range []uint32{1, 3, 5} {
		m := Founder{NodeID: 1, Cluster: &placementpb.Founding{Replicas: replicas}}
		for id := uint64(1); id <= 6; id++ {
			m.Cluster.Members = append(m.Cluster.Members, &placementpb.FoundingMember{NodeId: id, Name: fmt.Sprint(id), Capacity: 1 << (35 + id)})
			alike := reflect.DeepEqual(m.divide(configuration, nil).shares, m.divide(configuration, data).shares)
			if all := m.allHoldAll(configuration); all != (id <= uint64(replicas)) || all && !alike {
				t.Errorf("%d founders with %d replicas: all hold all: %t, the divisions are alike: %t", id, replicas, all, alike)
			}
		}
	}
}
