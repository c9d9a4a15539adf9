package sequencer

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const mib = 1 << 20

func (m *elasticModel) reportSpace(node uint64, report *placementpb.StoreReport) {
	m.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
}

// movesFor counts the moves in the ranges' descriptors that have a reason.
func (m *elasticModel) movesFor(reason rangepb.MoveReason) (n int) {
	for _, d := range m.ranges {
		if incoming, _ := d.Move(); incoming != nil && incoming.Reason == reason {
			n++
		}
	}
	return n
}

// A fourth node joins three that hold 240 MiB. It reports its space only after a while.
func TestNewMemberReceivesOnlyWhatFits(t *testing.T) {
	for name, c := range map[string]struct {
		replicas int
		report   *placementpb.StoreReport
		want     int
	}{
		"every range needs it, and it has space":  {5, &placementpb.StoreReport{DiskFree: 600 * mib}, 4},
		"every range needs it, on a small disk":   {5, &placementpb.StoreReport{DiskFree: 350 * mib}, 0},
		"every range needs it, with a low quota":  {5, &placementpb.StoreReport{DiskFree: 1 << 40, Quota: 50 * mib}, 0},
		"every range needs it, and two would fit": {5, &placementpb.StoreReport{DiskFree: 450 * mib}, 2},
		"balance wants it, and it has space":      {3, &placementpb.StoreReport{DiskFree: 1 << 40}, 2},
		"balance wants it, on a small disk":       {3, &placementpb.StoreReport{DiskFree: 350 * mib}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			m := newElasticModel(t, 1, 3, c.replicas, 4)
			m.set(0, &placementpb.Settings{RangeMaxBytes: proto.Uint64(100 * mib)})
			m.reportStores(60 * mib)
			m.copying = true
			m.until("add", func() bool {
				m.askMember(placementpb.MemberRequest_ACTION_ADD, 4)
				return m.state.Members().Get(4) != nil
			})
			m.subscribe(4)
			m.send(4, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Node{Node: &placementpb.NodeRegister{
				Id: 1, Node: &placementpb.Node{NodeId: 4, Incarnation: incarnationOf(4)}}}})
			for range 20 {
				m.tick()
			}
			if n := m.replicasOn(4); n > 0 {
				t.Fatalf("%d replicas went to a node whose space is unknown", n)
			}
			m.reportSpace(4, c.report)
			for range 50 {
				m.tick()
			}
			if n := m.replicasOn(4); n != c.want {
				t.Errorf("it has %d replicas, want %d", n, c.want)
			}
		})
	}
}

func TestMoveToANodeThatFillsUpIsAbandoned(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.reportStores(10 * mib)
	m.copying = true
	m.askPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 3, TargetNodeId: 4})
	m.until("the move", func() bool { return m.replicasOn(4) == 1 })
	m.reportSpace(4, &placementpb.StoreReport{DiskFree: 300 * mib})
	m.until("its end", func() bool { return m.replicasOn(4) == 0 })
	m.wantVoters(3, 4)
}

// No copy finishes, so whatever begins occupies the nodes' snapshot streams for good.
func TestRepairDoesNotWaitForBalancing(t *testing.T) {
	m := newElasticModel(t, 1, 6, 3, 12)
	m.set(0, &placementpb.Settings{RepairAfterMs: proto.Uint64(500)})
	m.copying = true
	m.reportStores(100 * mib)
	m.until("the start of balancing", func() bool { return m.movesFor(rangepb.MoveReason_MOVE_REASON_BYTES) == 6 })

	// A move that already replaces a replica on node 3 is a repair.
	m.down[3] = true
	m.until("the start of all repairs", func() bool {
		for _, d := range m.ranges {
			if _, old := d.Move(); old.GetNodeId() != 3 {
				return false
			}
		}
		return true
	})
	m.copying = false
	m.until("the repairs", func() bool { return m.replicasOn(3) == 0 })
	m.until("balancing after them", func() bool { return m.replicasOn(1) < 9 && m.replicasOn(2) < 9 })
}

// Nothing moves to a node before its first report, which must not look like a balanced cluster.
func TestRebalanceWaitsForEveryLiveNodeToReport(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 4)
	m.set(0, &placementpb.Settings{PlannerOff: proto.Bool(true)})
	m.down[4] = true
	m.reportStores(100 * mib)
	m.down[4] = false
	rebalance := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE}
	m.askPlacement(rebalance)
	for range 50 {
		m.tick()
	}
	rebalance.Poll = true
	m.wantOutcome(outcomePending, "", m.askPlacement(rebalance))
	m.wantOutcome(outcomeDone, "", m.run(rebalance))
	if n := m.replicasOn(4); n != 3 {
		t.Errorf("the fourth node has %d replicas, want 3", n)
	}
}
