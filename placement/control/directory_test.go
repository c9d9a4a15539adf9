package control

import (
	"testing"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// rangesInOrder has the ranges from 1 to last, in key order.
type rangesInOrder struct {
	Ranges
	last uint64
}

func (r rangesInOrder) Right(id uint64) uint64 { return (id + 1) % (r.last + 1) }

func TestOnlyATransactionThatOneRangeCouldServeIsACrossing(t *testing.T) {
	// Splits for CPU have made ranges 3 and 4 out of range 2, and range 6 out of range 5.
	dividedAt := []planner.Millis{1: 0, 2: 0, 3: 1, 4: 1, 5: 0, 6: 1}
	for _, c := range []struct {
		participants []uint64
		crossings    uint64
	}{
		{nil, 0}, {[]uint64{3}, 0}, {[]uint64{1, 2}, 0}, {[]uint64{1, 3}, 0}, {[]uint64{1, 2, 3}, 0}, {[]uint64{4, 6}, 0},
		{[]uint64{2, 3}, 1}, {[]uint64{2, 4}, 1}, {[]uint64{2, 3, 4}, 1}, {[]uint64{5, 6}, 1},
	} {
		d := Directory{&Controller{view: &view{}, table: &rangeTable{byID: map[uint64]*rangeEntry{}}, host: rangesInOrder{last: 6}}}
		for id := uint64(1); id <= 6; id++ {
			d.table.insert(rangeState{Range: Range{Desc: &rangepb.RangeDescriptor{RangeId: id}}, dividedAt: dividedAt[id]})
		}
		var participants []*placementpb.Participant
		for _, id := range c.participants {
			participants = append(participants, &placementpb.Participant{RangeId: id})
		}
		if d.Committed(participants); d.view.crossings != c.crossings {
			t.Errorf("ranges %v: %d crossings, want %d", c.participants, d.view.crossings, c.crossings)
		}
	}
}
