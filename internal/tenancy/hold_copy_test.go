package tenancy

import (
	"math"
	"testing"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func holdAt(revision int64) *placementpb.Holds {
	return &placementpb.Holds{Holds: []*placementpb.Hold{{Owner: "standby", Revision: revision}}}
}

func TestFirstCutReplacesTheHolds(t *testing.T) {
	c := NewHoldCopy(HoldConfig{})
	c.Cut(&placementpb.Cut{Holds: holdAt(7)})
	if c.Cut(&placementpb.Cut{}); c.Lowest() != 7 {
		t.Fatalf("a cut without a change left %v", c.List())
	}
	if c.Cut(&placementpb.Cut{First: true}); c.Lowest() != math.MaxInt64 {
		t.Fatalf("a first cut without holds left %v", c.List())
	}
}

func TestShortageOvertakesOnlyFloorsThatCopiersHadTimeToPass(t *testing.T) {
	var sent []*placementpb.HoldRequest
	floor, short := int64(20), false
	c := NewHoldCopy(HoldConfig{Logger: zap.NewNop(), HighestFloor: func() int64 { return floor }, Send: func(r *placementpb.HoldRequest) { sent = append(sent, r) }})
	c.Cut(&placementpb.Cut{Holds: holdAt(7)})
	pass := func() { c.Tick(holdPatience, func() bool { return short }) }
	pass()
	if pass(); len(sent) > 0 {
		t.Fatalf("with enough space, the node sent %v", sent)
	}
	floor, short = 30, true
	if pass(); len(sent) != 1 || sent[0].Action != placementpb.HoldRequest_ACTION_GIVE_WAY || sent[0].Revision != 20 {
		t.Fatalf("the node sent %v, want holds to give way up to 20", sent)
	}
}
