package planner

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// TestLostRangesHoldUpNoOther has 40 ranges without a quorum before 20 healthy ones, which fill
// three nodes while a fourth is empty.
func TestLostRangesHoldUpNoOther(t *testing.T) {
	const lost, empty = 40, 7
	for name, spoil := range map[string]func(*model, *Range){
		"moving": func(_ *model, r *Range) {
			r.Order = &Order{From: 1, To: empty, Cause: Cause{Reason: rangepb.MoveReason_MOVE_REASON_REQUESTED}}
		},
		"unsized":   func(_ *model, r *Range) { r.Sized, r.Measured = false, false },
		"oversized": func(m *model, r *Range) { r.Bytes = 3 * m.MaxBytes },
		"corrupt": func(m *model, r *Range) {
			r.Corrupt = []uint64{1, 2}
			m.Members[0].Heard, m.Members[0].Down, m.Members[1].Heard, m.Members[1].Down = true, false, true, false
		},
	} {
		m := newModel(t, 1, empty, 3, lost+20)
		m.Members[empty-1].Room = 2 << 30
		for i := range 2 {
			m.Members[i].Heard, m.Members[i].Down = false, true
		}
		for i := range m.Ranges {
			if r := &m.Ranges[i]; i < lost {
				spoil(m, r)
			} else {
				for _, replica := range r.Desc.Replicas {
					replica.NodeId += 3
				}
			}
		}
		for i := range 3 { // Their size must not decide who gives ranges away.
			m.Members[i+3].Excess = 1
		}
		m.Ranges[lost].Bytes = 2 * m.MaxBytes
		actions := Plan(&m.Cluster)
		for _, kind := range []placementpb.PlacementJob_Kind{placementpb.PlacementJob_KIND_SPLIT, placementpb.PlacementJob_KIND_MOVE} {
			if !slices.ContainsFunc(actions, func(a Action) bool { return a.Kind == kind && a.Range >= lost }) {
				t.Errorf("%s: no %s of a healthy range in %v", name, kind, actions)
			}
		}
		if newStep(&m.Cluster, true).repairing {
			t.Errorf("%s: balancing waits for a repair that cannot be made", name)
		}
	}
}
