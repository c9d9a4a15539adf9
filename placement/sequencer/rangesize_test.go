package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestOnlyASetLimitSplitsARangeForItsSize(t *testing.T) {
	m := newElasticModel(t, 1, 4, 5, 1)
	want := func(when string, limit uint64, splits bool) {
		t.Helper()
		if got := m.askPlacement(&placementpb.PlacementRequest{}).Status.Settings.GetRangeMaxBytes(); got != limit {
			t.Errorf("%s: the limit is %d, want %d", when, got, limit)
		}
		m.splitOrders = 0
		for range 300 {
			m.reportStores(40 << 30)
			m.tick()
		}
		if m.splitOrders > 0 != splits {
			t.Errorf("%s: %d orders to split 40 GiB", when, m.splitOrders)
		}
	}
	want("by default", 0, false)
	m.set(5, &placementpb.Settings{RangeMaxBytes: new(uint64(256 << 20))})
	want("as set", 256<<20, true)
	m.set(5, &placementpb.Settings{RangeMaxBytes: new(uint64(0))})
	want("off", 0, false)
	if m.state.Members().Header.Settings.RangeMaxBytes != nil {
		t.Error("0.9.0 would read a limit of 0 bytes")
	}
}

// reportWrites has node 1 report all ranges with a size and a rate for some ticks, while node 3 lags or not.
func (m *elasticModel) reportWrites(ticks int, lags bool, bytes uint64, writeBytes float32) {
	m.amend = func(_ *placementpb.ReplicaPoll, all []*rangepb.ReplicaProgress) {
		all[2].CaughtUp = all[2].CaughtUp && !lags
	}
	for i := range ticks {
		report := &placementpb.StoreReport{DiskFree: 1 << 40}
		for _, r := range m.state.Ranges() {
			report.Ranges = append(report.Ranges, &placementpb.RangeStats{
				RangeId: r.Desc.RangeId, Epoch: r.Desc.Epoch, Bytes: bytes + uint64(i), WriteBytesPerSecond: writeBytes,
			})
		}
		m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
		m.tick()
	}
}

func TestALargeRangeIsSplitOnceAVoterHasMissedMoreThanAShortReplay(t *testing.T) {
	for name, c := range map[string]struct {
		down, lags bool
		writeBytes float32
		splits     bool
	}{
		"all keep up":             {writeBytes: 50 << 20},
		"little missed":           {down: true, writeBytes: 128 << 10},
		"much missed":             {down: true, writeBytes: 1 << 20, splits: true},
		"a live voter lags":       {lags: true, writeBytes: 1 << 20, splits: true},
		"it lags by a few writes": {lags: true, writeBytes: 128 << 10},
	} {
		m := newElasticModel(t, 1, 3, 3, 1)
		m.down[3] = c.down
		m.deliver(&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Wake{Wake: &placementpb.Wake{RangeId: 1}}})
		m.reportWrites(300, c.lags, 300<<30, c.writeBytes)
		if m.splitOrders > 0 != c.splits {
			t.Errorf("%s: %d orders to split 300 GiB", name, m.splitOrders)
		}
	}
}

func TestAPieceOfWhichAnAbsentVoterHasMissedMuchMovesToALiveMember(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		down, lags bool
		bytes      uint64
		writeBytes float32
		moves      bool
	}{
		"all keep up":       {bytes: 200 * mib, writeBytes: 20 * mib},
		"a short replay":    {down: true, bytes: 100 * mib, writeBytes: 2 * mib},
		"much missed":       {down: true, bytes: 200 * mib, writeBytes: 20 * mib, moves: true},
		"it is cut before":  {down: true, bytes: 4096 * mib, writeBytes: 20 * mib},
		"a voter only lags": {lags: true, bytes: 200 * mib, writeBytes: 50 * mib},
	} {
		m := newElasticModel(t, 1, 4, 3, 1)
		m.set(3, &placementpb.Settings{})
		m.down[3] = c.down
		m.reportStores(c.bytes)
		m.reportWrites(300, c.lags, c.bytes, c.writeBytes)
		if moved := m.replicasOn(3) == 0; moved != c.moves {
			t.Errorf("%s: the range is %v", name, m.ranges[1])
		}
	}
}

func TestABurstThatAVoterMissesShowsInTheSizeBeforeTheRate(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 1)
	m.down[3] = true
	m.reportWrites(50, false, 300<<30, 1)
	if m.splitOrders > 0 {
		t.Fatal("a split was ordered before the burst")
	}
	m.reportWrites(20, false, 300<<30+20<<20, 1)
	if m.splitOrders == 0 {
		t.Error("no split was ordered after 20 MiB")
	}
}

func TestRangeSizeFollowsTheFreeSpace(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		// Only node 3 is short of space.
		ranges              int
		rangeBytes, free    uint64
		down, refused, want bool
	}{
		"two snapshots fit":                {ranges: 1, rangeBytes: 280 * mib, free: 700 * mib},
		"they do not":                      {ranges: 1, rangeBytes: 290 * mib, free: 700 * mib, want: true},
		"an absent member can replay":      {ranges: 1, rangeBytes: 720 * mib, free: 700 * mib, down: true},
		"a full disk makes no tiny ranges": {ranges: 1, rangeBytes: 60 * mib, free: mib},
		"nor very many on a large volume":  {ranges: 130, rangeBytes: 4000 * mib, free: 700 * mib},
		"unless a snapshot is refused":     {ranges: 130, rangeBytes: 4000 * mib, free: 700 * mib, refused: true, want: true},
		"and a split would help":           {ranges: 130, rangeBytes: 4000 * mib, free: 150 * mib, refused: true},
	} {
		m := newElasticModel(t, 1, 3, 3, c.ranges)
		m.down[3] = c.down
		for i := range 100 {
			report := &placementpb.StoreReport{DiskFree: 1 << 40}
			for _, r := range m.state.Ranges() {
				if i >= 50 { // by then the member counts as down
					report.Ranges = append(report.Ranges, &placementpb.RangeStats{RangeId: r.Desc.RangeId, Epoch: r.Desc.Epoch, Bytes: c.rangeBytes})
				}
			}
			if c.refused {
				report.StuckSnapshots = []*placementpb.StuckSnapshot{{RangeId: 1, ReplicaId: 3, Cause: diskspace.SnapshotTooLarge(2, 1).Error()}}
			}
			m.send(3, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{DiskFree: c.free}}})
			m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
			m.tick()
		}
		if m.splitOrders > 0 != c.want {
			t.Errorf("%s: %d orders to split", name, m.splitOrders)
		}
	}
}

// The laggard reports the size that it has, and could not choose a boundary in a range that it lacks.
func TestRefusedRangeIsSplitByAMemberThatHasIt(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 1)
	m.set(0, &placementpb.Settings{PlannerOff: new(true)})
	report := func(node, free, bytes uint64, stuck ...*placementpb.StuckSnapshot) {
		m.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
			DiskFree: free, StuckSnapshots: stuck, Ranges: []*placementpb.RangeStats{{RangeId: 1, Epoch: m.ranges[1].Epoch, Bytes: bytes}},
		}}})
	}
	report(1, 700<<20, 100<<20)
	report(2, 1<<40, 900<<20, &placementpb.StuckSnapshot{RangeId: 1, ReplicaId: 1, Cause: diskspace.SnapshotTooLarge(2, 1).Error()})
	report(1, 700<<20, 100<<20)
	m.tick()
	m.set(0, &placementpb.Settings{PlannerOff: new(false)})
	m.until("an order to split", func() bool { return m.splitOrders > 0 })
	if m.splitOrderedOn == 1 {
		t.Error("the laggard was ordered to split")
	}
}
