package sequencer

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// reportStuck has node 1 report that no snapshot reaches the unfit node.
func (m *elasticModel) reportStuck() {
	report := &placementpb.StoreReport{DiskFree: 1 << 40}
	for _, x := range m.state.Ranges() {
		if r := x.Desc.ReplicaOn(m.unfit); r != nil {
			report.StuckSnapshots = append(report.StuckSnapshots, &placementpb.StuckSnapshot{RangeId: x.Desc.RangeId, ReplicaId: r.ReplicaId, Cause: "no\ninodes"})
		}
	}
	m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
}

func (m *elasticModel) unfitness(node uint64) string {
	return m.askPlacement(&placementpb.PlacementRequest{}).Status.Stores[node-1].Unfit
}

func TestRepairsAvoidAnUnfitMemberForAWhile(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 4)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	m.unfit, m.down[2] = 4, true
	m.until("the repair", func() bool { m.reportStuck(); return m.replicasOn(2)+m.replicasOn(4) == 0 })
	if cause := m.unfitness(4); !strings.Contains(cause, `"no\ninodes"`) {
		t.Errorf("the cause is %q", cause)
	}
	move := &placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 3, TargetNodeId: 4}
	m.wantOutcome(outcomeImpossible, "is unfit", m.askPlacement(move))
	m.unfit = 0
	m.until("another chance", func() bool { return m.unfitness(4) == "" })
	m.wantOutcome(outcomeDone, "", m.run(move))
}

func TestRepairKeepsTryingItsOnlyDestination(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	m.unfit, m.down[2] = 4, true
	m.until("the finding", func() bool { m.reportStuck(); return m.unfitness(4) != "" })
	for range 50 {
		m.tick()
	}
	if jobs := m.askPlacement(&placementpb.PlacementRequest{}).Status.Jobs; len(jobs) != 2 || !strings.Contains(jobs[1].Blocked, "is unfit") {
		t.Errorf("jobs: %v", jobs)
	}
	m.unfit = 0
	m.until("the repair", func() bool { return m.replicasOn(2) == 0 })
	if m.tick(); m.unfitness(4) != "" {
		t.Error("a member that has taken a replica stays unfit")
	}
}

func TestOneSenderWithoutAConnectionCostsNoVoter(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	report := func(sender uint64) {
		m.send(sender, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
			DiskFree: 1 << 40, StuckSnapshots: []*placementpb.StuckSnapshot{{RangeId: 1, ReplicaId: 2, NoConnection: true}},
		}}})
	}
	for i := range 300 {
		report(1)
		if m.tick(); m.replicasOn(2) == 0 || i < 100 && m.unfitness(2) != "" {
			t.Fatalf("after %d ticks: %q, %v", i, m.unfitness(2), m.ranges)
		}
	}
	m.until("the repair", func() bool { report(3); return m.replicasOn(2) == 0 })
}

func TestVoterThatNoSnapshotReachesIsReplaced(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 2)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(5000))})
	m.unfit = 2
	m.until("the repair", func() bool { m.reportStuck(); return m.replicasOn(2) == 0 })
	if m.replicasOn(4) != 2 {
		t.Errorf("ranges: %v", m.ranges)
	}
}
