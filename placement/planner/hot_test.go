package planner

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestAMoveGivesWayToAnUrgentSplit(t *testing.T) {
	for name, c := range map[string]struct {
		change    func(*Range)
		abandoned bool
	}{
		"half of all load":     {func(*Range) {}, true},
		"less than one member": {func(r *Range) { r.Load = 200 }, false},
		"it was as hot before": {func(r *Range) { r.LoadAtMove = 1500 }, false},
		"the copy is done":     {func(r *Range) { r.CaughtUp = []uint64{4} }, false},
		"a drain":              {func(r *Range) { r.Order.Reason = rangepb.MoveReason_MOVE_REASON_DRAIN }, false},
	} {
		m := crowded(t, 9)
		r := &m.Ranges[0]
		r.Load, r.Order = 2000, &Order{From: 1, To: 4, Reason: rangepb.MoveReason_MOVE_REASON_LOAD}
		c.change(r)
		if abandoned := slices.Contains(Plan(&m.Cluster), Action{Kind: KindAbandon}); abandoned != c.abandoned {
			t.Errorf("%s: abandoned = %t", name, abandoned)
		}
	}
}

func TestSmallRangesRelieveAFullLinkFirst(t *testing.T) {
	m := crowded(t, 4)
	for i := range m.Ranges[:20] {
		m.Ranges[i].Bytes = 10 * mib
	}
	plan := Plan(&m.Cluster)
	if len(plan) == 0 || slices.ContainsFunc(plan, func(a Action) bool { return a.Range < 20 }) {
		t.Errorf("the plan is %v", plan)
	}
}

func TestTheLeadersReplicaLeavesAFullLinkFirst(t *testing.T) {
	m := crowded(t, 9)
	for i := range m.Ranges[:3] {
		m.Ranges[i].Goal = &Goal{nodes: []uint64{4, 5, 6}, reason: rangepb.MoveReason_MOVE_REASON_LOAD, takers: 9}
	}
	var sources []uint64
	for _, a := range Plan(&m.Cluster) {
		if a.Kind == placementpb.PlacementJob_KIND_MOVE && a.Range < 3 {
			sources = append(sources, a.From)
		}
	}
	if !slices.Equal(sources, []uint64{1, 2, 3}) {
		t.Errorf("the ranges of the leaders 1, 2 and 3 leave %d", sources)
	}
}

func TestFullDisksAreEvenedOutCloselyAndThenRest(t *testing.T) {
	m := crowded(t, 9)
	for i := range m.Members {
		m.Members[i].Saturated = load.Disk
	}
	m.converge()
	m.wantEven(m.usage(), loadOf, 0.11)
	for range 100 {
		for i := range m.Ranges {
			m.Ranges[i].Load = 50 * (1 + loadNoise*m.rng.NormFloat64())
		}
		if jobs := m.step(); jobs > 0 {
			t.Fatalf("noise has caused %d jobs", jobs)
		}
	}
}

func TestOneLongMoveDoesNotStopTheRelief(t *testing.T) {
	m := crowded(t, 9)
	m.Ranges[0].Goal = &Goal{nodes: []uint64{4, 5, 6}, reason: rangepb.MoveReason_MOVE_REASON_LOAD, takers: 9}
	m.Ranges[0].Order = &Order{From: 1, To: 4, Reason: rangepb.MoveReason_MOVE_REASON_LOAD}
	if !slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind == placementpb.PlacementJob_KIND_MOVE }) {
		t.Error("no other range moves")
	}
}

func TestARangeThatHasBecomeHotLosesItsGoal(t *testing.T) {
	for work, keeps := range map[float64]bool{50: true, 400: false} {
		m := crowded(t, 9)
		goal := &Goal{nodes: []uint64{4, 5, 6}, reason: rangepb.MoveReason_MOVE_REASON_LOAD, takers: 9}
		m.Ranges[0].Goal, m.Ranges[0].Load = goal, work
		if kept := slices.Contains(Plan(&m.Cluster), Action{Kind: KindGoal, Goal: goal}); kept != keeps {
			t.Errorf("with a load of %.0f, kept = %t", work, kept)
		}
	}
}

func TestColdDataStaysWhileHotRangesSpread(t *testing.T) {
	m := crowded(t, 9)
	m.Ranges[0].Bytes = 15 * mib
	before := m.Ranges[0].Desc
	m.converge()
	m.wantEven(m.usage(), loadOf, loadBand)
	if after := m.Ranges[0].Desc; after != before {
		t.Errorf("the large range has moved to %v", after.Replicas)
	}
}

func TestASearchCountsRangesAtTheirGoals(t *testing.T) {
	m := crowded(t, 9)
	first := Plan(&m.Cluster)
	m.apply(first)
	for _, a := range Plan(&m.Cluster) {
		if a.Kind == KindGoal && !slices.Contains(first, a) {
			t.Errorf("under the same load, range %d gets the goal %d", a.Range, a.Goal.nodes)
		}
	}
}

func TestCopiesOfOneLeaderGoToDifferentMembers(t *testing.T) {
	for _, members := range []int{4, 9} {
		m := crowded(t, members)
		for i := range m.Ranges {
			m.Ranges[i].Leader = 1
			m.Ranges[i].Goal = &Goal{nodes: []uint64{2, 3, 4}, reason: rangepb.MoveReason_MOVE_REASON_LOAD, takers: members}
		}
		moves := slices.DeleteFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind != placementpb.PlacementJob_KIND_MOVE })
		if len(moves) != 1 {
			t.Errorf("%d members: the moves are %v", members, moves)
		}
	}
}

func TestGoalsOutlastSplitsButNotAShiftOfTheLoad(t *testing.T) {
	for _, c := range []struct {
		loads []float64
		keeps bool
	}{{[]float64{300, 300, 300}, true}, {[]float64{900}, false}} {
		m := crowded(t, 9)
		goal := &Goal{nodes: []uint64{4, 5, 6}, reason: rangepb.MoveReason_MOVE_REASON_LOAD, takers: 9}
		m.Ranges[0].Goal = goal
		for i, work := range c.loads {
			m.Ranges[1+i].Load = work
		}
		if kept := slices.Contains(Plan(&m.Cluster), Action{Kind: KindGoal, Goal: goal}); kept != c.keeps {
			t.Errorf("beside loads of %.0f, kept = %t", c.loads, kept)
		}
	}
}
