package planner

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

var forLoad = Cause{Reason: rangepb.MoveReason_MOVE_REASON_LOAD}

func loadGoal(takers int, nodes ...uint64) *Goal {
	return &Goal{Cause: forLoad, parts: []part{{1, nodes}}, measure: byLoad, takers: takers}
}

func movesOf(m *model) []Action {
	return slices.DeleteFunc(Plan(&m.Cluster), func(a Action) bool { return !isMove(a) })
}

func keepsItsGoal(m *model, i int) bool {
	return !slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind == KindGoal && a.Range == i })
}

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
		r.Load, r.Order = 2000, &Order{From: 1, To: 4, Cause: forLoad}
		c.change(r)
		if abandoned := slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind == KindAbandon }); abandoned != c.abandoned {
			t.Errorf("%s: abandoned = %t", name, abandoned)
		}
	}
}

func TestSmallRangesRelieveAFullLinkFirst(t *testing.T) {
	m := crowded(t, 4)
	for i := range m.Ranges[:20] {
		m.Ranges[i].Bytes = 10 * mib
	}
	plan := movesOf(m)
	if len(plan) == 0 || slices.ContainsFunc(plan, func(a Action) bool { return a.Range < 20 }) {
		t.Errorf("the plan is %v", plan)
	}
}

func TestTheLeadersReplicaLeavesAFullLinkFirst(t *testing.T) {
	m := crowded(t, 9)
	for i := range m.Ranges[:3] {
		m.Ranges[i].Goal = loadGoal(9, 4, 5, 6)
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
	m.Ranges[0].Goal = loadGoal(9, 4, 5, 6)
	m.Ranges[0].Order = &Order{From: 1, To: 4, Cause: forLoad}
	if !slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind == placementpb.PlacementJob_KIND_MOVE }) {
		t.Error("no other range moves")
	}
}

func TestARangeThatHasBecomeHotLosesItsGoal(t *testing.T) {
	for work, keeps := range map[float64]bool{50: true, 400: false} {
		m := crowded(t, 9)
		goal := loadGoal(9, 4, 5, 6)
		m.Ranges[0].Goal, m.Ranges[0].Load = goal, work
		if kept := keepsItsGoal(m, 0); kept != keeps {
			t.Errorf("with a load of %.0f, kept = %t", work, kept)
		}
	}
}

func TestColdDataStaysWhileHotRangesSpread(t *testing.T) {
	m := crowded(t, 9)
	m.Ranges[0].Bytes = 15 * mib
	before := m.Ranges[0].Desc
	m.converge()
	m.wantEven(m.usage(), loadOf, loadTolerance)
	if after := m.Ranges[0].Desc; after != before {
		t.Errorf("the large range has moved to %v", after.Replicas)
	}
}

func TestADraftCountsRangesAtTheirGoals(t *testing.T) {
	m := crowded(t, 9)
	m.apply(Plan(&m.Cluster))
	for _, a := range Plan(&m.Cluster) {
		if a.Kind == KindGoal {
			t.Errorf("under the same load, range %d gets the goal %v", a.Range, a.Goal)
		}
	}
}

func TestCopiesOfOneLeaderGoToDifferentMembers(t *testing.T) {
	for _, members := range []int{4, 9} {
		m := crowded(t, members)
		for i := range m.Ranges {
			m.Ranges[i].Leader = 1
			m.Ranges[i].Goal = loadGoal(members, 2, 3, 4)
		}
		moves := movesOf(m)
		if len(moves) != 1 {
			t.Errorf("%d members: the moves are %v", members, moves)
		}
	}
}

// The replica answers two trims: it cuts before the hot keys, and then behind them.
func TestHotKeysAreCutOutBeforeAnythingMoves(t *testing.T) {
	m := newStore(t, 6, 2*gib)
	m.converge()
	m.copied = 0
	for i := range m.Members {
		m.Members[i].Peak, m.Members[i].Saturated = 100, load.CPU // The machine is busy with other work.
	}
	m.Ranges[0].Load = 200
	for hot, share := range []float64{0.5, 0.002} {
		plan := Plan(&m.Cluster)
		if len(plan) != 1 || plan[0].Range != hot || !plan[0].Split.Trim {
			t.Fatalf("the plan is %+v", plan)
		}
		left, right := m.Ranges[hot].Cut(plan[0].Split, share)
		left.Load, right.Load = 200*float64(hot), 200*float64(1-hot)
		m.Ranges = slices.Replace(m.Ranges, hot, hot+1, left, right)
	}
	m.converge()
	if m.wantEven(m.usage(), loadOf, loadTolerance); m.copied > 3*mib {
		t.Errorf("%d MiB were copied for one that is hot", m.copied/mib)
	}
}

func TestALargeRangeMovesForLoadOnlyIfAllItsKeysAreHot(t *testing.T) {
	m := newStore(t, 9, 3*gib)
	m.converge()
	r := &m.Ranges[0]
	r.Load, r.EvenlyLoaded = 9000, true
	if m.step() > 0 {
		t.Fatal("data moves although no member is saturated")
	}
	m.Members[m.Ranges[0].Desc.Replicas[0].NodeId-1].Saturated = load.CPU
	m.converge()
	m.wantEven(m.usage(), loadOf, loadTolerance)
	m.wantEven(m.usage(), bytesOf, bytesTolerance)
}

// A load that fills the CPU at first may turn out to fill the links. No load is drafted until its large ranges have split.
func TestAMoveForCPUGivesWayToTheSplitsForAFullLink(t *testing.T) {
	m := newStore(t, 6, 20*mib)
	r := &m.Ranges[0]
	r.Load, r.Goal = 200, loadGoal(6, 2, 3, 4)
	for i := range 3 {
		m.Members[i].Peak, m.Members[i].Saturated = 100, load.CPU
	}
	r.EvenlyLoaded = true
	moves := movesOf(m)
	if len(moves) != 1 {
		t.Fatalf("the moves are %v", moves)
	}
	r.Order, r.LoadAtMove = &moves[0].Order, moves[0].Load
	m.Members[0].Saturated = load.Link
	if !slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind == KindAbandon }) {
		t.Error("the move goes on")
	}
}
