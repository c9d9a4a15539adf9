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
	want("on all members", 512<<20, false)
	m.set(3, nil)
	want("with more members than replicas", 256<<20, true)
	m.set(5, &placementpb.Settings{RangeMaxBytes: new(uint64(256 << 20))})
	want("as set", 256<<20, true)
}
