package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func (m *elasticModel) relabel(node uint64, key, value string) *placementpb.PlacementRequest {
	return &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_LABEL, NodeId: node, Labels: []*placementpb.Label{{Key: key, Value: value}}}
}

func (m *elasticModel) forbidByDefault(label string) *placementpb.PlacementRequest {
	return &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET_RULE, Rule: &placementpb.Rule{Name: placementpb.DefaultRule, Forbid: m.parseLabels(label)}}
}

// metaVotesIn counts the meta voters of a zone.
func (m *elasticModel) metaVotesIn(zone string) (n int) {
	for _, r := range m.metaGroup.Voters() {
		if m.state.Members().Get(r.NodeId).Zone == zone {
			n++
		}
	}
	return n
}

// newSpreadModel is newRuledModel with two meta votes in each of the zones a and b, and one in c. Node 1 always leads, so it must be in c.
func newSpreadModel(t *testing.T, zones string) *elasticModel {
	m := newRuledModel(t, zones)
	m.set(0, &placementpb.Settings{PlannerOff: new(false)})
	m.until("the meta votes", func() bool { return m.metaVotesIn("a") == 2 && m.metaVotesIn("b") == 2 && m.metaVotesIn("c") == 1 })
	m.set(0, &placementpb.Settings{PlannerOff: new(true)})
	m.reportStores(100 << 20)
	return m
}

// In each case the ranges keep their three zones, but one zone gets three of the five meta votes.
func TestCrowdingTheMetaVotesIntoAZoneNeedsConsent(t *testing.T) {
	m := newSpreadModel(t, "cababa")
	m.label(5, "pool=x")
	for _, request := range []*placementpb.PlacementRequest{{Action: actionDrain, NodeId: 5}, m.relabel(5, "zone", "a"), m.forbidByDefault("pool=x")} {
		result := m.askPlacement(request)
		m.wantRisk(risk.AllowFewerFailures, "the meta group survives the loss of 1 zone now", result)
		if result.Preview.Before.Zones != 1 || result.Preview.After.Zones != 0 {
			t.Errorf("the preview of %v is %v", request, result.Preview)
		}
	}
	m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 4}))
}

func TestADrainKeepsTheZonesOfTheMetaVotesWhileThePlannerIsOff(t *testing.T) {
	for _, node := range []uint64{2, 3, 4, 5, 6, 7} {
		m := newSpreadModel(t, "cababab")
		m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: actionDrain, NodeId: node}))
		if m.awaitRest(); m.metaVotesIn("a") != 2 || m.metaVotesIn("b") != 2 {
			t.Errorf("after the drain of %d, the meta group is %v", node, m.metaGroup)
		}
	}
}

func TestADrainDoesNotCountOnALostMemberToKeepAZone(t *testing.T) {
	m := newRuledModel(t, "abcabc")
	m.set(0, &placementpb.Settings{PlannerOff: new(false), RepairAfterMs: new(uint64(500))})
	m.down[6] = true
	for range 200 {
		m.tick()
	}
	m.reportStores(100 << 20)
	m.wantOutcome(outcomeImpossible, "start or remove it", m.askPlacement(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 3}))
}

func TestAnAcceptedDrainDoesNotBeginBlocked(t *testing.T) {
	m := newRuledModel(t, "abcb")
	if job := m.askPlacement(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 3, Accepted: fewerFailures}).Job; job == nil || job.Blocked != "" {
		t.Errorf("the job is %v", job)
	}
}

func TestTheLastLeaderOfARuleKeepsItsLabel(t *testing.T) {
	m := newRuledModel(t, "abc")
	m.label(1, "lead=yes")
	request := m.setRule(0)
	request.Rule.Leader = m.parseLabels("lead=yes")
	m.wantOutcome(outcomeDone, "", m.askPlacement(request))
	m.wantOutcome(outcomeImpossible, "labels of its leaders", m.askPlacement(m.relabel(1, "lead", "")))
	m.label(2, "lead=yes")
	m.wantOutcome(outcomeDone, "", m.askPlacement(m.relabel(1, "lead", "")))
}

func TestTheLabelsOfTheDefaultRuleFixOnlyAnAutomaticNumberOfReplicas(t *testing.T) {
	for asked, want := range map[uint32]uint32{0: 3, 5: 5} {
		m := newRuledModel(t, "abc")
		m.set(5, &placementpb.Settings{AskedReplicas: &asked})
		m.wantOutcome(outcomeDone, "", m.askPlacement(m.forbidByDefault("pool=x")))
		if got := m.askPlacement(&placementpb.PlacementRequest{}).Status.Rules[0].Rule.Replicas; got != want {
			t.Errorf("replicas=%d has become %d", asked, got)
		}
	}
}

// A restore on nodes without labels leaves a rule in this state.
func TestTheNodesOfABrokenRuleAreLabelledOneByOne(t *testing.T) {
	m := newRuledModel(t, "abccba")
	for node := range uint64(3) {
		m.label(node+1, "pool=x")
	}
	m.wantOutcome(outcomeDone, "", m.askPlacement(m.setRule(3, "pool=x")))
	m.state.Members().Rules().Named("one").Require = m.parseLabels("pool=y")
	m.label(4, "pool=y")
	m.until("the move", func() bool { m.reportStores(100 << 20); return m.ranges[2].HasVoterOn(4) })
	m.awaitRest()
	m.wantRangeOn(2, 1, 2, 4)
	m.label(5, "pool=y")
	m.label(6, "pool=y")
	m.until("the rule", func() bool { return m.ruleStatus().PendingRanges == 0 })
}

// A backup has the settings, but not the header's number of replicas.
func TestARestoredDefaultRuleWithLabelsKeepsItsReplicas(t *testing.T) {
	source := newRuledModel(t, "abcabc")
	source.wantOutcome(outcomeDone, "", source.askPlacement(source.forbidByDefault("pool=x")))
	for flag, want := range map[int]uint32{0: 3, 5: 5} {
		m := newElasticModel(t, 1, 6, placementpb.AutoReplicas, 1)
		m.seq = New(Config{Config: control.Config{Replicas: placementpb.AutoReplicas, AskedReplicas: flag, WakeTasks: m.runTasks}, NewSecret: m.seq.cfg.NewSecret})
		m.state.Members().Header = &placementpb.MembershipHeader{Settings: source.state.Members().Header.Settings}
		m.lead()
		m.tick()
		if got := m.askPlacement(&placementpb.PlacementRequest{}).Status.Rules[0].Rule.Replicas; got != want {
			t.Errorf("with --replicas %d, the default rule has %d", flag, got)
		}
	}
}
