package planner

import (
	"math/rand/v2"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// metaGroupIn returns one member per zone, and a meta group in which the first five vote.
func metaGroupIn(zones ...string) (members []Member, g Group) {
	g.Desc = &rangepb.RangeDescriptor{}
	for i, zone := range zones {
		id := uint64(i + 1)
		members, g.CaughtUp = append(members, Member{NodeID: id, Zone: zone, Heard: true}), append(g.CaughtUp, id)
		g.Desc.Replicas = append(g.Desc.Replicas, &rangepb.Replica{NodeId: id, ReplicaId: id, Learner: id > placementpb.MaxMetaVoters})
	}
	return members, g
}

func TestMetaVotersSpreadOverZonesAndRest(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		zones := make([]string, 6+rng.IntN(7))
		for i := range zones {
			zones[i] = []string{"a", "a", "b", "c", "d", ""}[rng.IntN(6)]
		}
		members, g := metaGroupIn(zones...)
		for steps := 0; ; steps++ {
			for i := range members {
				members[i].Bytes = rng.Int64N(mib)
			}
			change, _ := MetaLayout(members, g.Desc, placementpb.MaxMetaVoters).Next(g)
			if change == nil {
				break
			}
			var err error
			if g.Desc, err = g.Desc.After(change); err != nil || steps >= 8 || len(g.Desc.Voters()) < placementpb.MaxMetaVoters {
				t.Fatalf("zones %q, step %d: %v, %v", zones, steps, g.Desc, err)
			}
		}
		votes, most := map[string]int{}, 0
		for _, r := range g.Desc.Voters() {
			if zone := zones[r.NodeId-1]; zone != "" {
				votes[zone]++
				most = max(most, votes[zone])
			}
		}
		for _, r := range g.Desc.Replicas {
			if zone := zones[r.NodeId-1]; len(g.Desc.Voters()) != placementpb.MaxMetaVoters || r.Learner && zone != "" && votes[zone]+2 <= most {
				t.Fatalf("zones %q rest with the votes %v", zones, votes)
			}
		}
	}
}

func TestMetaVotesStayUnlessAMoveIsSafeAndUseful(t *testing.T) {
	for name, change := range map[string]func([]Member, *Group){
		"a silent voter":        func(m []Member, _ *Group) { m[3].Heard = false },
		"a silent learner":      func(m []Member, _ *Group) { m[5].Heard = false },
		"a lagging learner":     func(_ []Member, g *Group) { g.CaughtUp = nil },
		"a draining learner":    func(m []Member, _ *Group) { m[5].Draining = true },
		"an unlabelled learner": func(m []Member, _ *Group) { m[5].Zone = "" },
		"a difference of one":   func(m []Member, _ *Group) { m[5].Zone = "b" },
	} {
		members, g := metaGroupIn("a", "a", "a", "b", "b", "c")
		change(members, &g)
		if step, _ := MetaLayout(members, g.Desc, placementpb.MaxMetaVoters).Next(g); step != nil {
			t.Errorf("%v despite %s", step, name)
		}
	}
}

func TestSeatsForDrainingMembersKeepAQuorumOutOfOneZone(t *testing.T) {
	members, g := metaGroupIn("a", "a", "b", "b", "c", "a")
	for i := range 3 {
		members[i].Draining = true
	}
	for range 8 {
		if change, _ := MetaLayout(members, g.Desc, 3).Next(g); change != nil {
			g.Desc, _ = g.Desc.After(change)
		}
	}
	l := MetaLayout(members, g.Desc, 3)
	if change, _ := l.Next(g); change != nil || l.Survival(&g).Zones != 1 || !g.Desc.HasVoterOn(6) {
		t.Errorf("the group is %v, and its next step %v", g.Desc, change)
	}
}
