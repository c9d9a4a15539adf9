package control

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// bottleneck returns the most saturated resource and why it stays so, or nil.
func (s *snapshot) bottleneck() *placementpb.Bottleneck {
	var b *placementpb.Bottleneck
	members := 0
	for _, m := range s.members {
		if !m.Heard {
			continue
		}
		members++
		if peak := load.PeakOf(s.stores[m.NodeID].report.GetUtilization()); peak.Percent >= load.Saturated && peak.Percent > int(b.GetPercent()) {
			b = &placementpb.Bottleneck{NodeId: m.NodeID, Resource: string(peak.Resource), Percent: uint32(peak.Percent), Cause: load.CauseCapacity}
		}
	}
	if b == nil {
		return nil
	}
	var hottest *rangeState
	var most, total float64
	for _, x := range s.ranges {
		f := x.figures.at(s.now)
		work := f.load + f.readLoad
		total += work
		if work > most && f.indivisible.reason != placementpb.Indivisible_INDIVISIBLE_UNSPECIFIED && x.Desc.ReplicaOn(b.NodeId) != nil {
			hottest, most = x, work
		}
	}
	switch {
	case most > total/float64(max(members, 2)):
		b.Cause, b.RangeId = causeOf(hottest.figures.indivisible.reason), hottest.id()
	case s.paused():
		b.Cause = load.CausePlannerOff
	case slices.ContainsFunc(s.ranges, s.spreading):
		b.Cause = load.CauseSpreading
	}
	return b
}

func causeOf(reason placementpb.Indivisible) string {
	switch reason {
	case placementpb.Indivisible_INDIVISIBLE_HOT_KEY:
		return load.CauseHotKey
	case placementpb.Indivisible_INDIVISIBLE_TRANSACTIONS:
		return load.CauseFewerRanges
	}
	return load.CauseSequentialKeys
}

// spreading reports whether a range is being moved, or is about to be split.
func (s *snapshot) spreading(x *rangeState) bool {
	g := x.group(false)
	_, to := g.PendingMove()
	return to != 0 || x.goal != nil || s.now < x.splitOrders.again && !x.indivisible()
}
