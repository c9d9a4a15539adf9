package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestRangesAreLargerWhileNothingCanSpread(t *testing.T) {
	m := newElasticModel(t, 1, 4, 5, 1)
	want := func(when string, limit uint64, splits bool) {
		t.Helper()
		if got := m.askPlacement(&placementpb.PlacementRequest{}).Status.Settings.GetRangeMaxBytes(); got != limit {
			t.Errorf("%s: the limit is %d, want %d", when, got, limit)
		}
		m.splitOrders = 0
		for range 300 {
			m.reportStores(400 << 20)
			m.tick()
		}
		if m.splitOrders > 0 != splits {
			t.Errorf("%s: %d orders to split 400 MiB", when, m.splitOrders)
		}
	}
	m.set(5, nil)
	want("on all members", 4<<30, false)
	m.set(3, nil)
	want("with more members than replicas", 256<<20, true)
	m.set(5, &placementpb.Settings{RangeMaxBytes: new(uint64(256 << 20))})
	want("as set", 256<<20, true)
}

func TestALargeRangeIsSplitOnceAnAbsentMemberHasMissedMuchOfIt(t *testing.T) {
	for name, c := range map[string]struct {
		down       bool
		writeBytes float32
		splits     bool
	}{
		"all are up":    {false, 50 << 20, false},
		"little missed": {true, 10 << 20, false},
		"much missed":   {true, 50 << 20, true},
	} {
		m := newElasticModel(t, 1, 4, 5, 1)
		m.down[3] = c.down
		for i := range 300 {
			report := &placementpb.StoreReport{DiskFree: 1 << 40}
			for _, r := range m.state.Ranges() {
				report.Ranges = append(report.Ranges, &placementpb.RangeStats{
					RangeId: r.Desc.RangeId, Epoch: r.Desc.Epoch, Bytes: 3<<30 + uint64(i), WriteBytesPerSecond: c.writeBytes,
				})
			}
			m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
			m.tick()
		}
		if m.splitOrders > 0 != c.splits {
			t.Errorf("%s: %d orders to split 3 GiB", name, m.splitOrders)
		}
	}
}
