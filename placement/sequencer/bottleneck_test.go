package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestStatusNamesTheBottleneck(t *testing.T) {
	for _, c := range []struct {
		disk       uint32
		verdict    placementpb.Indivisible
		plannerOff bool
		cause      string
	}{
		{80, 0, false, ""},
		{95, 0, false, "capacity"},
		{95, 0, true, "planner-off"},
		{95, placementpb.Indivisible_INDIVISIBLE_HOT_KEY, false, "hot-key"},
		{95, placementpb.Indivisible_INDIVISIBLE_SEQUENTIAL_KEYS, false, "sequential-keys"},
		{95, placementpb.Indivisible_INDIVISIBLE_TRANSACTIONS, false, "fewer-ranges"},
	} {
		m := newElasticModel(t, 1, 3, 3, 2)
		m.set(0, &placementpb.Settings{PlannerOff: &c.plannerOff})
		d := m.state.Ranges()[0].Desc
		for _, node := range []uint64{2, 3} { // only one replica has sampled the keys
			report := &placementpb.StoreReport{DiskFree: 1 << 40, Ranges: []*placementpb.RangeStats{{RangeId: d.RangeId, Epoch: d.Epoch, WritesPerSecond: 1000}}}
			if node == 2 {
				report.Utilization, report.Ranges[0].Indivisible = &placementpb.Utilization{Cpu: 30, Disk: c.disk}, c.verdict
			}
			m.reportSpace(node, report)
		}
		steps := 0
		m.until("some time", func() bool { steps++; return steps > 3 })
		b := m.askPlacement(&placementpb.PlacementRequest{}).Status.Bottleneck
		if b.GetCause() != c.cause || b != nil && (b.NodeId != 2 || b.Resource != "disk" || (b.RangeId == d.RangeId) != (c.verdict != 0)) {
			t.Errorf("want the cause %q: %v", c.cause, b)
		}
	}
}
