package planner

import (
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// zoned gives each member the zone that a letter names. A dash is none.
func (m *model) zoned(letters string) *model {
	for i, letter := range strings.Split(letters, "") {
		m.Members[i].Zone = strings.Trim(letter, "-")
	}
	return m
}

// place puts a range on some nodes.
func (m *model) place(i int, nodes ...uint64) {
	for at, node := range nodes {
		m.Ranges[i].Desc.Replicas[at].NodeId = node
	}
}

// survivesAZone reports whether the voters of a range keep a majority without any one zone. It does not use the planner's code.
func (m *model) survivesAZone(d *rangepb.RangeDescriptor) bool {
	for _, failed := range m.Members {
		left := 0
		for _, r := range d.Voters() {
			member := m.Members[r.NodeId-1]
			left += count(member.Zone != failed.Zone && member.Zone != "" && !member.Lost)
		}
		if left <= len(d.Voters())/2 {
			return false
		}
	}
	return true
}

// model.jobs checks the zones after every move.
func TestAMergeKeepsTheZonesBetweenItsMoves(t *testing.T) {
	m := newModel(t, 1, 6, 6, 2).zoned("abcabc")
	m.place(0, 1, 2, 3)
	m.place(1, 5, 6, 4)
	m.Paused, m.Ranges[0].MergeRequested = true, true
	if m.converge(); len(m.Ranges) != 1 {
		t.Errorf("%d ranges", len(m.Ranges))
	}
}

func TestAMemberWithoutAZoneGetsNothingThatSurvivesOne(t *testing.T) {
	m := newStore(t, 4, 4*gib).zoned("abc-")
	m.wantNodes("", 1, 2, 3)
	m.place(0, 1, 2, 4)
	m.wantNodes("", 1, 2, 3)
}

func TestADrainLeavesItsZoneOnlyIfNoOtherMemberIsInIt(t *testing.T) {
	m := newStore(t, 5, mib).zoned("abcca")
	m.place(0, 1, 2, 3)
	m.Members[2].Draining, m.Members[3].Heard, m.Members[3].Down = true, false, true
	m.wantNodes("", 1, 2, 3)
	m.Members[3].Lost = true
	m.wantNodes("", 1, 2, 3)
	m.Members[3].Draining, m.accepted = true, true
	m.wantNodes("", 1, 2, 5)
}

func TestAnOrderIsJudgedWhenItBegins(t *testing.T) {
	m := newStore(t, 4, mib).zoned("abca")
	g := m.Ranges[0].Group
	for accepted, begins := range map[Hazards]bool{0: false, LowersSurvival: true} {
		g.Order = &Order{From: 3, To: 4, Accepted: accepted}
		if change, _ := m.Layout().Next(g); begins != (change != nil) {
			t.Errorf("with the accepted hazards %b, the step is %v", accepted, change)
		}
	}
}

func TestAMoveExchangesItsVotesInAJointConfiguration(t *testing.T) {
	m := newStore(t, 4, mib).zoned("abca")
	g := Group{Desc: m.Ranges[0].Desc, CaughtUp: []uint64{4}, Order: &Order{From: 1, To: 4}}
	l := m.Layout().WithJointMoves(true)
	for change, _ := l.Next(g); change != nil; change, _ = l.Next(g) {
		g.Desc, _ = g.Desc.After(change)
		if g.Order = nil; !g.Desc.IsQuorum(func(r *rangepb.Replica) bool { return m.Members[r.NodeId-1].Zone != "a" }) {
			t.Fatalf("the loss of a zone stops %v", g.Desc)
		}
	}
	if g.Desc.ReplicaOn(1) != nil || !g.Desc.HasVoterOn(4) {
		t.Errorf("the range ends as %v", g.Desc)
	}
}

func TestAReplacementGetsTheReplicasOfItsPredecessor(t *testing.T) {
	m := newStore(t, 6, 4*gib)
	m.converge()
	m.copied = 0
	held := m.usage()[5].Bytes
	old := &m.Members[5]
	old.Heard, old.Down, old.Role = false, true, placementpb.MemberRole_MEMBER_ROLE_LEAVING
	old.Node = &placementpb.Node{Successor: 7, AutoPromote: true}
	m.converge()
	// The successor starts, catches up, and gets its votes.
	m.Members[5] = Member{NodeID: 6, Down: true, Role: placementpb.MemberRole_MEMBER_ROLE_LEARNER, Node: &placementpb.Node{AutoPromote: true}, Usage: m.Members[0].Usage}
	m.converge()
	m.Members[5].Heard, m.Members[5].Down = true, false
	m.converge()
	m.Members[5].Role = roleVoter
	m.step()
	if m.wantRest(2); m.copied > held {
		t.Errorf("%d MiB were copied to replace %d", m.copied/mib, held/mib)
	}
}

func TestAReplacementThatNeverStartsIsNotWaitedFor(t *testing.T) {
	m := newStore(t, 5, mib)
	m.Ranges[0].Desc.Replicas = slices.DeleteFunc(m.Ranges[0].Desc.Replicas, func(r *rangepb.Replica) bool { return r.NodeId == 3 })
	m.Members[2] = Member{NodeID: 3, Down: true, Stalled: true, Role: placementpb.MemberRole_MEMBER_ROLE_LEARNER, Node: &placementpb.Node{AutoPromote: true}}
	m.converge()
	m.wantVoters(3)
}

func TestARuleWithTooFewMembersKeepsTheZones(t *testing.T) {
	m := newStore(t, 4, mib).zoned("abcc")
	m.place(0, 1, 2, 3)
	pool := []*placementpb.Label{{Key: "pool", Value: "x"}}
	m.Members[3].Node = &placementpb.Node{Labels: pool}
	m.Rules = m.Rules.With(&placementpb.Rule{Name: placementpb.DefaultRule, Require: pool})
	m.wantNodes("", 1, 2, 4)
}

func TestFewerReplicasKeepAZoneThatARuleMovesToAnotherMember(t *testing.T) {
	members, g := metaGroupIn("a", "a", "b", "b", "c", "c")
	pool := []*placementpb.Label{{Key: "pool", Value: "x"}}
	g.Desc.Replicas, members[4].Node = g.Desc.Replicas[:5], &placementpb.Node{Labels: pool}
	rules := &placementpb.Rules{Rules: []*placementpb.Rule{{Name: placementpb.DefaultRule, Forbid: pool}}}
	l := RangeLayout(members, 3).WithRules(rules).WithJointMoves(true)
	for change, _ := l.Next(g); change != nil; change, _ = l.Next(g) {
		g.Desc, _ = g.Desc.After(change)
	}
	if !l.Steady(&g) || !g.Desc.HasVoterOn(6) {
		t.Errorf("the range ends as %v", g.Desc)
	}
}
