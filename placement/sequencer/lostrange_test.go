package sequencer

import (
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// newLostRanges returns five nodes, of which 2 and 3 are dead. The first ranges are on the nodes 1, 2
// and 3, so they have lost their quorum. The last healthy ones are on 1, 2 and 4.
func newLostRanges(t *testing.T, lost, healthy int) *elasticModel {
	m := newElasticModel(t, 1, 5, 3, lost+healthy)
	m.set(0, &placementpb.Settings{PlannerOff: new(true)})
	for _, r := range m.state.Ranges()[lost:] {
		m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: actionMove, RangeId: r.Desc.RangeId, NodeId: 3, TargetNodeId: 4}))
	}
	m.down[2], m.down[3] = true, true
	m.tick()
	return m
}

func (m *elasticModel) wantLostRange(r *placementpb.MemberResult) {
	m.t.Helper()
	if r.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY || !strings.Contains(r.Message, "range 1") || !strings.Contains(r.Message, "hawser range recover") {
		m.t.Fatalf("want a refusal that names the range and the remedy: %v", r)
	}
}

func TestMembersChangeBesideALostRange(t *testing.T) {
	m := newLostRanges(t, 2, 2)
	// The lost ranges lack a voter from now on.
	m.set(4, nil)
	if r := m.askMember(placementpb.MemberRequest_ACTION_ADD_LEARNER, 6); r.Reason != placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY {
		t.Fatalf("etcd's strict check lets a member be added: %v", r)
	}
	m.addsAnyway = true
	m.addLearner(6)
	for range 100 {
		if m.tick(); !m.askMember(placementpb.MemberRequest_ACTION_PROMOTE, 6).Refused {
			t.Fatal("a promotion does not wait for the end of a short outage")
		}
	}
	m.grow(6)
	if r := m.askMember(placementpb.MemberRequest_ACTION_ADD, 7); r.Refused {
		t.Errorf("a new voter: %v", r)
	}
	m.remove(7)
	m.awaitJobs()
	m.grow(8)
	m.remove(4)
	for _, holder := range []uint64{1, 2, 3} {
		m.wantLostRange(m.askMember(placementpb.MemberRequest_ACTION_REMOVE, holder))
	}
	m.down[2], m.down[3] = false, false
	m.tick()
	m.awaitJobs()
	m.wantVoters(4, 5)
}

func TestMembersChangeWhileAMinorityIsDown(t *testing.T) {
	for _, c := range []struct{ nodes, replicas int }{{3, 3}, {5, 5}, {8, 1}} {
		m := newElasticModel(t, 1, c.nodes, c.replicas, 2)
		if c.nodes > 5 {
			for _, r := range m.metaGroup.Replicas[5:] {
				r.Learner = true
			}
		}
		// Of eight, the members that are down are a majority, but not of the meta voters.
		first := uint64(min(c.nodes, 5)/2 + 2)
		for id := first; id <= uint64(c.nodes); id++ {
			m.down[id] = true
		}
		m.tick()
		m.addsAnyway = true
		m.grow(9)
		for id := first; id <= uint64(c.nodes); id++ {
			m.remove(id)
		}
	}
}

func TestRemovalThatLosesARangeSaysSoAndFinishesLater(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 1)
	m.deaf = true
	if r := m.askMember(placementpb.MemberRequest_ACTION_REMOVE, 3); !r.Pending {
		t.Fatal(r)
	}
	m.down[2], m.down[3] = true, true
	m.tick()
	m.wantLostRange(m.askMember(placementpb.MemberRequest_ACTION_REMOVE, 3))
	m.deaf, m.down[2] = false, false
	m.remove(3)
}

func TestLostRangesDelayNoDrain(t *testing.T) {
	m := newLostRanges(t, 96, 2)
	m.reportStores(0)
	drain, polls := &placementpb.PlacementRequest{Action: actionDrain, NodeId: 2}, 0
	m.until("the drain", func() bool { polls++; return m.askPlacement(drain).Outcome != outcomePending })
	m.wantOutcome(outcomeImpossible, "is empty except for range 1 and 95 more", m.askPlacement(drain))
	if polls > 15 || m.replicasOn(2) != 96 {
		t.Errorf("%d replicas are left after %d ticks", m.replicasOn(2), polls)
	}
	if slices.ContainsFunc(m.state.Ranges(), func(r *meta.Range) bool { return r.Intent != nil }) {
		t.Error("a lost range has an intent")
	}
}

// The ranges lose their quorum while they have all places of the reconciler, and open intents.
func TestLostRangesGiveUpTheirPlaces(t *testing.T) {
	m := newLostRanges(t, 64, 2)
	m.down[2], m.down[3], m.copying = false, false, true
	m.reportStores(0)
	m.askPlacement(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 2})
	m.tick()
	m.down[2], m.down[3], m.copying = true, true, false
	for range 15 {
		m.tick()
	}
	for _, r := range m.state.Ranges()[64:] {
		if slices.ContainsFunc(r.Desc.Replicas, func(r *rangepb.Replica) bool { return r.NodeId == 2 }) {
			t.Errorf("%v has not moved", r.Desc)
		}
	}
}

// A registered replica that has stopped answers no poll, and the others may be asleep.
func TestUnansweredPollsWakeAllReplicas(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 1)
	wokenInTwoPeriods := func() []uint64 {
		m.woken = nil
		for range 2*m.seq.cfg.WakeTicks + 1 {
			m.tick()
		}
		return slices.Sorted(slices.Values(m.woken))
	}
	m.copying = true
	if r := m.askMember(placementpb.MemberRequest_ACTION_REMOVE, 3); !r.Pending {
		t.Fatal(r)
	}
	wokenInTwoPeriods() // The range is activated and gets its learner.
	if woken := wokenInTwoPeriods(); len(woken) > 0 {
		t.Errorf("nodes %v were woken although the leader answers", woken)
	}
	m.deaf = true
	var want []uint64
	for _, r := range m.ranges[1].Replicas {
		want = append(want, r.NodeId, r.NodeId)
	}
	slices.Sort(want)
	if woken := wokenInTwoPeriods(); !slices.Equal(woken, want) {
		t.Errorf("nodes %v were woken, want %v", woken, want)
	}
}

// The directory shows two live voters of three, but the range may have applied the open intent, and then has two of four.
func TestPromotionEndsBesideARangeLostDuringAMove(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 1)
	m.set(0, &placementpb.Settings{PlannerOff: new(true)})
	m.copying = true
	m.askPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 2, TargetNodeId: 4})
	m.until("the learner", func() bool { return m.state.Range(1).Desc.ReplicaOn(4) != nil })
	m.copying = false
	m.amend = func(*placementpb.ReplicaPoll, []*rangepb.ReplicaProgress) { m.deaf = true }
	m.until("the intent to promote it", func() bool {
		return m.state.Range(1).Intent.GetChange().GetKind() == rangepb.ReplicaChange_KIND_PROMOTE
	})
	m.down[3], m.down[4] = true, true
	m.tick()
	m.set(5, nil)
	m.addsAnyway = true
	m.grow(6)
}
