package sequencer

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// midRepair returns a cluster whose range has lost one of its three replicas, and is copying a new one
// to node 4. Node 5 is a learner in the place of the lost member.
func midRepair(t *testing.T) *elasticModel {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.down[3], m.copying = true, true
	m.remove(3)
	m.until("a copy", func() bool { return m.ranges[1].ReplicaOn(4) != nil })
	m.addLearner(5)
	return m
}

// promotes asks for a promotion for some ticks, and reports whether it has ended.
func (m *elasticModel) promotes(node uint64) bool {
	for range 50 {
		m.askMember(placementpb.MemberRequest_ACTION_PROMOTE, node)
		if m.state.Members().Get(node).Role == placementpb.MemberRole_MEMBER_ROLE_VOTER {
			return true
		}
		m.tick()
	}
	return false
}

// Whoever sees that a lost member has been replaced may take down the next one.
func TestPromotionWaitsForARepairOnAnotherMember(t *testing.T) {
	m := midRepair(t)
	if m.promotes(5) {
		t.Fatalf("the promotion has ended beside %v", m.ranges[1])
	}
	m.copying = false
	if !m.promotes(5) {
		t.Fatal("the promotion does not end after the repair")
	}
	m.wantVoters(3, 4)
	if !m.ranges[1].HasVoterOn(4) {
		t.Errorf("the copy was given up: %v", m.ranges[1])
	}
}

func TestPromotionTakesOverARepairFromAMemberThatIsDown(t *testing.T) {
	m := midRepair(t)
	m.down[4], m.copying = true, false
	if !m.promotes(5) || !m.ranges[1].HasVoterOn(5) {
		t.Fatalf("node 5 is a %s beside %v", m.state.Members().Get(5).Role.Name(), m.ranges[1])
	}
	m.wantVoters(3, 4)
}

func TestPromotionDoesNotWaitForAMove(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.addLearner(5)
	m.copying = true
	m.until("a move", func() bool {
		m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Placement{Placement: &placementpb.PlacementRequest{
			Id: 1, Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: 1, NodeId: 3, TargetNodeId: 4,
		}}})
		return m.ranges[1].ReplicaOn(4) != nil
	})
	if !m.promotes(5) {
		t.Errorf("the promotion waits for %v", m.ranges[1])
	}
	if _, learners := m.ranges[1].ReplicaIDs(); !slices.Equal(learners, []uint64{4}) {
		t.Errorf("the move is over: %v", m.ranges[1])
	}
}
