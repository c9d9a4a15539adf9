package planner

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestMetaVotesEndWhereTheySurviveMost(t *testing.T) {
	for size := 3; size <= 8; size++ {
		for lost := range 1 << size {
			for _, replicas := range []int{3, 5} {
				members, g := metaGroupIn(make([]string, size)...)
				alive := size
				for i := range members {
					if m := &members[i]; lost&(1<<i) != 0 {
						m.Heard, m.Down, m.Lost, alive = false, true, true, alive-1
					}
				}
				margin := func() (m int) {
					for _, r := range g.Desc.Voters() {
						m += count(members[r.NodeId-1].Heard)
					}
					return m - (len(g.Desc.Voters())/2 + 1)
				}
				if margin() < 0 {
					continue
				}
				for steps := 0; ; steps++ {
					change, _ := MetaLayout(members, g.Desc, replicas).Next(g)
					if change == nil {
						break
					}
					var err error
					before := margin()
					if g.Desc, err = g.Desc.After(change); err != nil || steps > 4 || margin() < before {
						t.Fatalf("%d members, lost %b, step %d: %v, %v", size, lost, steps, g.Desc, err)
					}
				}
				want := (min(alive, placementpb.MaxMetaVoters) - 1) / 2
				if alive == 3 && size > 3 && replicas == 5 {
					want = 0 // like the ranges
				}
				if margin() != want || len(g.Desc.Voters()) < 3 {
					t.Fatalf("%d members, lost %b, %d replicas: %v survives %d failures, want %d", size, lost, replicas, g.Desc, margin(), want)
				}
			}
		}
	}
}
