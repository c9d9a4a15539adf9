package sequencer

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func (m *elasticModel) raiseForRecoveries() {
	m.seq.cfg.minVersion = placementpb.RecoveryVersion
	m.lead()
	m.tick()
}

func (m *elasticModel) ledgerOf(id uint64) *placementpb.RangeLedger {
	m.t.Helper()
	r := m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_LEDGERS, RangeId: id})
	m.wantOutcome(outcomeDone, "", r)
	return r.Ledgers.Ranges[0]
}

// orderFor returns an order to recover a range on node 1, whose replica has no revision.
func (m *elasticModel) orderFor(id uint64) *placementpb.RecoveryOrder {
	x := m.ledgerOf(id)
	return &placementpb.RecoveryOrder{Lost: []*rangepb.RangeDescriptor{x.Desc}, Down: []uint64{2, 3}, Founder: 1, InPlace: true, Last: x.Last}
}

func (m *elasticModel) askRecovery(o *placementpb.RecoveryOrder) *placementpb.PlacementResult {
	m.t.Helper()
	return m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_RECOVER, Recovery: o})
}

func TestAnOutdatedOrderRecoversNothing(t *testing.T) {
	m := newLostRanges(t, 3, 1)
	tooEarly := m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_LEDGERS, RangeId: 1})
	m.wantOutcome(placementpb.PlacementOutcome_PLACEMENT_OUTCOME_IMPOSSIBLE, "needs cluster version 8", tooEarly)
	m.raiseForRecoveries()
	for message, outdate := range map[string]func(*placementpb.RecoveryOrder){
		"may have changes up to": func(o *placementpb.RecoveryOrder) { o.Last-- },
		"node 4 is up again":     func(o *placementpb.RecoveryOrder) { o.Down = append(o.Down, 4) },
		"range 1 has changed":    func(o *placementpb.RecoveryOrder) { o.Lost[0].ReplicaSetVersion++ },
		"range 3 has changed":    func(o *placementpb.RecoveryOrder) { o.Lost = append(o.Lost, m.ledgerOf(3).Desc) },
		"is being removed":       func(o *placementpb.RecoveryOrder) { o.Founder = 9 },
		"names no range":         func(o *placementpb.RecoveryOrder) { o.Lost = nil },
	} {
		o := proto.CloneOf(m.orderFor(1))
		outdate(o)
		m.wantOutcome(placementpb.PlacementOutcome_PLACEMENT_OUTCOME_IMPOSSIBLE, message, m.askRecovery(o))
	}
	if m.state.Recoveries != nil {
		t.Errorf("recovered: %v", m.state.Recoveries)
	}
}

func TestASuccessorReplacesALostRangeOnce(t *testing.T) {
	m := newLostRanges(t, 2, 1)
	m.raiseForRecoveries()
	o := m.orderFor(1)
	before := m.seq.bound.revision()
	r := m.askRecovery(o).Recovery
	y := r.GetSuccessor()
	if y.GetRangeId() != 4 || y.Epoch <= o.Lost[0].Epoch || !y.Span().Equal(o.Lost[0].Span()) || r.Floor != before+2 || y.Lost.GetUpTo() != o.Last {
		t.Fatalf("at revision %d, %v became %v", before, o, r)
	}
	if m.state.Range(1) != nil || !m.state.Range(4).Active {
		t.Errorf("the meta state has %v and %v", m.state.Range(1), m.state.Range(4))
	}
	m.seq.StepDown()
	m.lead()
	if again := m.askRecovery(o).Recovery; !proto.Equal(again, r) || len(m.state.Recoveries.All) != 1 {
		t.Errorf("after a failover, the same order gives %v", again)
	}
	if x := m.ledgerOf(1); x.Desc.RangeId != 4 || x.Last < r.Floor {
		t.Errorf("the lost range's id leads to %v", x)
	}
}
