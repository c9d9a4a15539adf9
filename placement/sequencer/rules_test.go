package sequencer

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const outcomeRisky = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_RISKY

var fewerFailures = []string{string(risk.AllowFewerFailures)}

// newRuledModel returns a cluster at the version of rules, whose members have the zones that some letters name. Its three ranges
// begin at 000001 and 000002, so a rule for 000001 needs no split.
func newRuledModel(t *testing.T, zones string) *elasticModel {
	m := newElasticModel(t, 1, len(zones), 3, 3)
	m.seq.cfg.minVersion = placementpb.RulesVersion
	m.lead()
	for i, zone := range strings.Split(zones, "") {
		m.label(uint64(i+1), "zone="+zone)
	}
	m.set(0, &placementpb.Settings{PlannerOff: new(true)})
	m.reportStores(100 << 20)
	return m
}

func (m *elasticModel) parseLabels(texts ...string) []*placementpb.Label {
	labels, err := placementpb.ParseLabels(texts)
	if err != nil {
		m.t.Fatal(err)
	}
	return labels
}

func (m *elasticModel) label(node uint64, text string) {
	m.t.Helper()
	m.wantOutcome(outcomeDone, "", m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_LABEL, NodeId: node, Labels: m.parseLabels(text)}))
}

func (m *elasticModel) setRule(replicas uint32, require ...string) *placementpb.PlacementRequest {
	return &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET_RULE, PrefixBytes: 100 << 20, Rule: &placementpb.Rule{
		Name: "one", Prefix: []byte("000001"), Replicas: replicas, Require: m.parseLabels(require...),
	}}
}

func (m *elasticModel) ruleStatus() *placementpb.RuleStatus {
	m.reportStores(100 << 20)
	return m.askPlacement(&placementpb.PlacementRequest{}).Status.Rules[1]
}

func (m *elasticModel) wantRisk(flag risk.Flag, message string, r *placementpb.PlacementResult) {
	m.t.Helper()
	if r.Outcome != outcomeRisky || len(r.Risks) != 1 || r.Risks[0].Flag != string(flag) || !strings.Contains(r.Risks[0].Message, message) {
		m.t.Fatalf("want the risk %s %q: %v", flag, message, r)
	}
}

func (m *elasticModel) wantRangeOn(id uint64, want ...uint64) {
	m.t.Helper()
	var nodes []uint64
	for _, r := range m.ranges[id].Replicas {
		nodes = append(nodes, r.NodeId)
	}
	if slices.Sort(nodes); !slices.Equal(nodes, want) {
		m.t.Fatalf("range %d is on the nodes %d, want %d", id, nodes, want)
	}
}

func TestRulesWaitForTheirClusterVersion(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 1)
	m.wantOutcome(outcomeImpossible, "upgrade finish", m.askPlacement(m.setRule(3)))
}

func TestARuleIsPreviewedAndThenObeyedThroughFailovers(t *testing.T) {
	m := newRuledModel(t, "abcbc")
	for _, node := range []uint64{1, 4, 5} {
		m.label(node, "pool=x")
	}
	request := m.setRule(0, "pool=x")
	request.DryRun = true
	preview := m.askPlacement(request).Preview
	if preview.CopiedBytes != 200<<20 || preview.After.Zones != 1 || preview.Holdings[3].BytesAfter != 100<<20 || m.state.Members().Rules() != nil {
		t.Fatalf("the dry run shows %v, and leaves the rules %v", preview, m.state.Members().Rules())
	}
	request.DryRun, m.failEvery = false, 10
	m.wantOutcome(outcomeDone, "", m.askPlacement(request))
	m.until("the rule", func() bool { return m.ruleStatus().PendingRanges == 0 })
	m.awaitRest()
	m.failEvery = 0
	m.wantRangeOn(2, 1, 4, 5)
	m.wantRangeOn(3, 1, 2, 3)

	m.wantOutcome(outcomeImpossible, "break rule one", m.askPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 2, NodeId: 4, TargetNodeId: 2}))
	m.wantOutcome(outcomeImpossible, "prefix of a rule", m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_MERGE, RangeId: 2, RightRangeId: 3}))
	m.wantOutcome(outcomeImpossible, "rule one needs 3 nodes", m.askPlacement(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 4}))
	m.wantOutcome(outcomeImpossible, "rule one needs 3 nodes", m.askPlacement(&placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_LABEL, NodeId: 4, Labels: []*placementpb.Label{{Key: "pool"}},
	}))

	m.set(0, &placementpb.Settings{PlannerOff: new(false), RepairAfterMs: new(uint64(500))})
	m.down[5] = true
	m.until("a broken rule", func() bool { return m.ruleStatus().Broken != "" })
	m.wantRangeOn(2, 1, 4, 5)
	m.wantRisk(risk.AllowFewerFailures, "1 node now", m.askPlacement(m.setRule(2, "pool=x")))
}

func TestRulesThatCannotBeMetOrSurviveLessAreRefused(t *testing.T) {
	m := newRuledModel(t, "abcbc")
	m.wantOutcome(outcomeImpossible, "only 0 would meet it", m.askPlacement(m.setRule(0, "pool=x")))
	leaderless := m.setRule(0)
	leaderless.Rule.Leader = m.parseLabels("zone=nowhere")
	m.wantOutcome(outcomeImpossible, "labels of its leaders", m.askPlacement(leaderless))
	m.wantOutcome(outcomeImpossible, "needs 7 nodes", m.askPlacement(m.setRule(7)))
	m.wantRisk(risk.AllowSingleCopy, "one copy", m.askPlacement(m.setRule(1)))
	m.wantRisk(risk.AllowFewerFailures, "1 node now", m.askPlacement(m.setRule(2)))
	request := m.setRule(3, "zone=a", "zone=b")
	m.wantRisk(risk.AllowFewerFailures, "1 zone now", m.askPlacement(request))
	if m.state.Members().Rules() != nil {
		t.Fatal("a refused rule is stored")
	}
	request.Accepted = fewerFailures
	m.wantOutcome(outcomeDone, "", m.askPlacement(request))
	m.until("the rule", func() bool { return m.ruleStatus().PendingRanges == 0 })
	m.awaitRest()
	m.wantRangeOn(2, 1, 2, 4)
}

func TestLeavingAZoneNeedsConsent(t *testing.T) {
	for _, request := range []*placementpb.PlacementRequest{{Action: actionDrain, NodeId: 3}, {Action: actionMove, RangeId: 2, NodeId: 3, TargetNodeId: 4}} {
		t.Run(fmt.Sprint(request.Action), func(t *testing.T) {
			m := newRuledModel(t, "abcb")
			m.wantRisk(risk.AllowFewerFailures, "1 zone now, and would survive that of 0", m.askPlacement(request))
			m.wantRangeOn(2, 1, 2, 3)
			request.Accepted = fewerFailures
			m.wantOutcome(outcomeDone, "", m.run(request))
			m.wantRangeOn(2, 1, 2, 4)
		})
	}
}

func TestThePreviewOfARuleCountsOnlyItsPartOfARange(t *testing.T) {
	m := newRuledModel(t, "abcbc")
	request := m.setRule(5)
	request.Rule.Prefix, request.PrefixBytes, request.DryRun = []byte("000001/a/"), 25<<20, true
	if got := m.askPlacement(request).Preview.CopiedBytes; got != 50<<20 {
		t.Errorf("%d MiB would be copied for two more replicas of 25", got>>20)
	}
}

func TestAMoveShowsItsProgressAndItsReason(t *testing.T) {
	m := newRuledModel(t, "abcb")
	m.copying = true
	m.askPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 2, NodeId: 2, TargetNodeId: 4})
	m.until("the copy", func() bool { return m.state.Range(2).Desc.ReplicaOn(4) != nil })
	m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
		DiskFree: 1 << 40, SendingSnapshots: []*placementpb.SnapshotProgress{{RangeId: 2, ReplicaId: 4, SentBytes: 30 << 20}},
	}}})
	status := m.askPlacement(&placementpb.PlacementRequest{}).Status
	if job := status.Jobs[0]; job.RemainingBytes != 70<<20 || job.TotalBytes != 100<<20 || !strings.Contains(job.Detail, "operator") {
		t.Errorf("the job is %v", job)
	}
	if store := status.Stores[3]; store.Bytes != 0 || store.IncomingBytes != 100<<20 {
		t.Errorf("the receiver is %v", store)
	}
	for id, want := range map[uint64]string{1: "stays where it is, because the planner is off", 2: "is moving from node"} {
		if got := m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_EXPLAIN, RangeId: id}).Explanations; !strings.Contains(got[0], want) {
			t.Errorf("range %d is explained by %q", id, got)
		}
	}
}

func TestAnIdleRangeIsSoonRefusedASplitByLoad(t *testing.T) {
	m := newRuledModel(t, "abc")
	request := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SPLIT_BY_LOAD, RangeId: 2, Epoch: m.ranges[2].Epoch}
	if m.wantOutcome(outcomeImpossible, "too few requests", m.run(request)); m.splitOrders != 1 {
		t.Errorf("%d orders", m.splitOrders)
	}
}
