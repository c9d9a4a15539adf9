package planner

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestOnlyARepairThatCanProceedStopsBalancing(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(*model)
		balances bool
	}{
		"no repair":         {func(*model) {}, true},
		"a corrupt replica": {func(m *model) { m.Ranges[0].Corrupt = []uint64{1} }, false},
		"a missing replica": {func(m *model) { m.Ranges[0].Desc.Replicas = m.Ranges[0].Desc.Replicas[:2] }, false},
		"a lost node":       {func(m *model) { m.lose(0, 7) }, false},
		"no quorum":         {func(m *model) { m.lose(0, 7); m.lose(1, 8) }, true},
		"no destination": {func(m *model) {
			m.lose(0, 7)
			m.Ranges[0].Bytes = 2000 * mib
			for i := range m.Members {
				m.Members[i].Room = 1500 * mib
			}
		}, true},
	} {
		m := newModel(t, 1, 8, 5, 40)
		c.change(m)
		balances := slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool {
			return a.Kind == placementpb.PlacementJob_KIND_MOVE && a.Reason == rangepb.MoveReason_MOVE_REASON_BYTES
		})
		if balances != c.balances {
			t.Errorf("%s: balancing is %t", name, balances)
		}
	}
}

// lose puts a replica of the first range on a node that is lost.
func (m *model) lose(replica int, node uint64) {
	m.Ranges[0].Desc.Replicas[replica].NodeId = node
	lost := &m.Members[node-1]
	lost.Heard, lost.Down, lost.Lost = false, true, true
}
