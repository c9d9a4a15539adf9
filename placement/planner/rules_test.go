package planner

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func labels(t testing.TB, texts ...string) []*placementpb.Label {
	parsed, err := placementpb.ParseLabels(texts)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

// label gives some members a label.
func (m *model) label(text string, nodes ...uint64) {
	for _, id := range nodes {
		member := &m.Members[id-1]
		member.Node = &placementpb.Node{NodeId: id, Zone: member.Zone, Labels: member.Node.GetLabels()}
		member.Node.ChangeLabels(labels(m, text))
		member.Zone = member.Node.Zone
	}
}

// nodesOfKey returns the members of all ranges that the rule of a key covers.
func (m *model) nodesOfKey(key string) (nodes []uint64) {
	for _, r := range m.Ranges {
		if m.Rules.For(r.Desc.Start) == m.Rules.For([]byte(key)) {
			nodes = append(nodes, nodesOf(r.Desc)...)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

func (m *model) wantNodes(key string, want ...uint64) {
	m.Helper()
	m.converge()
	if got := m.nodesOfKey(key); !slices.Equal(got, want) {
		m.Fatalf("%q is on the nodes %d, want %d", key, got, want)
	}
}

// pooled returns seven members, of which the last four are for events.
func pooled(t *testing.T) *model {
	m := newStore(t, 7, 4*gib)
	m.label("pool=events", 4, 5, 6, 7)
	pool := labels(t, "pool=events")
	m.Rules = m.Rules.With(&placementpb.Rule{Name: "events", Prefix: []byte("/events/"), Replicas: 3, Require: pool})
	m.Rules = m.Rules.With(&placementpb.Rule{Name: placementpb.DefaultRule, Forbid: pool})
	return m
}

func TestARuleHoldsThroughADrainARepairAndARebalance(t *testing.T) {
	m := pooled(t)
	m.wantNodes("/events/", 4, 5, 6, 7)
	m.wantNodes("/pods/", 1, 2, 3)
	m.Members[3].Draining, m.Thorough = true, true
	m.wantNodes("/events/", 5, 6, 7)
	m.Members[4].Heard, m.Members[4].Down, m.Members[4].Lost = false, true, true
	m.wantNodes("/events/", 5, 6, 7) // No other node meets the rule.
	m.Members[3].Draining = false
	m.wantNodes("/events/", 4, 6, 7)
	m.wantNodes("/pods/", 1, 2, 3)
	m.Rules = nil
	m.wantRest(6)
}

func TestRulesAreObeyedWhileThePlannerIsOff(t *testing.T) {
	m := pooled(t)
	m.Paused = true
	m.converge()
	if nodes := m.nodesOfKey("/events/"); nodes[0] < 4 {
		t.Errorf("the events are on the nodes %d", nodes)
	}
}

func TestTheLongestPrefixGivesTheNumberOfReplicas(t *testing.T) {
	m := newStore(t, 5, mib)
	m.Rules = m.Rules.With(&placementpb.Rule{Name: "a", Prefix: []byte("/a"), Replicas: 5}).With(&placementpb.Rule{Name: "ab", Prefix: []byte("/ab"), Replicas: 1})
	m.converge()
	var got []string
	for _, r := range m.Ranges {
		got = append(got, fmt.Sprintf("%s:%d", r.Desc.Start, len(r.Desc.Replicas)))
	}
	if want := ":3 /a:5 /ab:1 /ac:5 /b:3"; strings.Join(got, " ") != want {
		t.Errorf("the ranges are %q, want %q", got, want)
	}
}

func TestARangeAcrossABoundaryKeepsItsReplicas(t *testing.T) {
	m := newStore(t, 5, mib)
	m.Rules = m.Rules.With(&placementpb.Rule{Name: "a", Prefix: []byte("/a"), Replicas: 1})
	m.Ranges[0].Desc.Start = []byte("/a")
	if change, _ := m.Layout().Next(m.Ranges[0].Group); change != nil {
		t.Errorf("the next step is %v", change)
	}
}

func TestARuleThatAdmitsNobodyIsVoid(t *testing.T) {
	m := newStore(t, 4, mib)
	m.Rules = m.Rules.With(&placementpb.Rule{Name: placementpb.DefaultRule, Require: labels(t, "pool=gone")})
	m.Members[0].Draining = true
	m.wantNodes("", 2, 3, 4)
}

func TestEachRangeGetsAVoterThatShouldLead(t *testing.T) {
	m := newStore(t, 9, 4*gib)
	m.converge()
	m.label("disk=nvme", nodesOf(m.Ranges[0].Desc)...)
	m.Rules = m.Rules.With(&placementpb.Rule{Name: placementpb.DefaultRule, Leader: labels(t, "disk=nvme")})
	m.wantRest(9)
	for _, r := range m.Ranges {
		if l := m.Layout(); l.For(r.Desc).lacksLeader(r.Desc, 0) {
			t.Errorf("a range is on the nodes %d", nodesOf(r.Desc))
		}
	}
}

func TestTheMetaGroupGetsAVoterThatShouldLead(t *testing.T) {
	m := newModel(t, 1, 7, 3, 0)
	m.label("disk=nvme", 7)
	rule := &placementpb.Rule{Leader: labels(t, "disk=nvme")}
	g := Group{Desc: &rangepb.RangeDescriptor{}, CaughtUp: []uint64{1, 2, 3, 4, 5, 6, 7}}
	for id := uint64(1); id <= 7; id++ {
		g.Desc.Replicas = append(g.Desc.Replicas, &rangepb.Replica{NodeId: id, ReplicaId: id, Learner: id > 5})
	}
	for range 3 {
		if change, _ := MetaLayout(m.Members, g.Desc, 3).WithLeaders(rule).Next(g); change != nil {
			g.Desc, _ = g.Desc.After(change)
		}
	}
	if voters, _ := g.Desc.ReplicaIDs(); len(voters) != 5 || !slices.Contains(voters, 7) {
		t.Errorf("the voters are %d", voters)
	}
}
