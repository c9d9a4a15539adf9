package sequencer

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/census"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// reportStuck has node 1 report that no snapshot reaches the unfit node.
func (m *elasticModel) reportStuck() {
	report := &placementpb.StoreReport{DiskFree: 1 << 40}
	for _, x := range m.state.Ranges() {
		if r := x.Desc.ReplicaOn(m.unfit); r != nil {
			report.StuckSnapshots = append(report.StuckSnapshots, &placementpb.StuckSnapshot{RangeId: x.Desc.RangeId, ReplicaId: r.ReplicaId, Cause: "no\ninodes"})
		}
	}
	m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
}

// restart has a node subscribe with its next block of sessions, without having been down.
func (m *elasticModel) restart(node uint64) {
	m.sessions[node] = census.StartOf(m.sessions[node]) * census.SessionsPerStart
	m.subscribe(node)
}

func (m *elasticModel) unfitness(node uint64) string {
	return m.askPlacement(&placementpb.PlacementRequest{}).Status.Stores[node-1].Unfit
}

func TestRepairsAvoidAnUnfitMemberForAWhile(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 4)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	m.unfit, m.down[2] = 4, true
	m.until("the repair", func() bool { m.reportStuck(); return m.replicasOn(2)+m.replicasOn(4) == 0 })
	if cause := m.unfitness(4); !strings.Contains(cause, `"no\ninodes"`) {
		t.Errorf("the cause is %q", cause)
	}
	move := &placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 3, TargetNodeId: 4}
	m.wantOutcome(outcomeImpossible, "is unfit", m.askPlacement(move))
	m.unfit = 0
	m.until("another chance", func() bool { return m.unfitness(4) == "" })
	m.wantOutcome(outcomeDone, "", m.run(move))
}

func TestRestartEndsAnAvoidanceThoughTheMemberWasNeverDown(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 4)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	m.unfit, m.down[2] = 4, true
	m.until("the repair", func() bool { m.reportStuck(); return m.replicasOn(2)+m.replicasOn(4) == 0 })
	m.unfit = 0

	m.subscribe(4)
	m.tick()
	if m.unfitness(4) == "" {
		t.Fatal("a new session of the same process has ended the avoidance")
	}

	m.restart(4)
	m.tick()
	if cause := m.unfitness(4); cause != "" {
		t.Errorf("the member is still unfit after its restart: %s", cause)
	}
}

// withStuckLearner returns a cluster whose repair has only node 4 to go to, and that learner does not catch up.
func withStuckLearner(t *testing.T) *elasticModel {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	m.unfit, m.down[2] = 4, true
	m.until("the learner", func() bool { return m.ranges[1].ReplicaOn(4) != nil })
	return m
}

func TestReportsFromBeforeARestartDoNotCount(t *testing.T) {
	m := withStuckLearner(t)
	m.until("the finding", func() bool { m.reportStuck(); return m.unfitness(4) != "" })
	m.restart(4)
	for i := range 120 { // A sender pauses for up to 10 s.
		m.reportStuck()
		if m.tick(); m.unfitness(4) != "" {
			t.Fatalf("%d ticks after the restart: %s", i, m.unfitness(4))
		}
	}
	m.until("a relapse", func() bool { m.reportStuck(); return m.unfitness(4) != "" })
}

func TestMemberThatKeepsRestartingIsStillBlamed(t *testing.T) {
	m := withStuckLearner(t)
	const ticks = 900
	unfit := 0
	for i := range ticks {
		if i%30 == 0 {
			m.restart(4)
		}
		m.reportStuck()
		if m.tick(); m.unfitness(4) != "" {
			unfit++
		}
	}
	if unfit < ticks/3 {
		t.Errorf("it was unfit for %d of %d ticks", unfit, ticks)
	}
}

func TestRestartGivesALaggingLearnerNewTime(t *testing.T) {
	m := withStuckLearner(t)
	m.amend = func(_ *placementpb.ReplicaPoll, all []*rangepb.ReplicaProgress) {
		if len(all) > 3 {
			all[3].Behind = 500
		}
	}
	m.until("the finding", func() bool { return m.unfitness(4) != "" })
	m.restart(4)
	for i := range 100 {
		if m.tick(); m.unfitness(4) != "" {
			t.Fatalf("%d ticks after the restart: %s", i, m.unfitness(4))
		}
	}
}

func TestSnapshotClearsAMemberWhoseReplicaHasLeftSince(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.unfit = 2
	m.until("the finding", func() bool { m.reportStuck(); return m.unfitness(2) != "" })
	m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 2, TargetNodeId: 4}))
	if m.unfitness(2) == "" {
		t.Fatal("the avoidance has ended by itself")
	}
	m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
		DiskFree: 1 << 40, DeliveredSnapshots: []*placementpb.ReplicaRef{{RangeId: 1, ReplicaId: 2}},
	}}})
	if m.tick(); m.unfitness(2) != "" {
		t.Errorf("after the snapshot: %s", m.unfitness(2))
	}
}

func TestRepairKeepsTryingItsOnlyDestination(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	m.unfit, m.down[2] = 4, true
	m.until("the finding", func() bool { m.reportStuck(); return m.unfitness(4) != "" })
	for range 50 {
		m.tick()
	}
	if jobs := m.askPlacement(&placementpb.PlacementRequest{}).Status.Jobs; len(jobs) != 2 || !strings.Contains(jobs[1].Blocked, "is unfit") {
		t.Errorf("jobs: %v", jobs)
	}
	m.unfit = 0
	m.until("the repair", func() bool { return m.replicasOn(2) == 0 })
	if m.tick(); m.unfitness(4) != "" {
		t.Error("a member that has taken a replica stays unfit")
	}
}

func TestOneSenderWithoutAConnectionCostsNoVoter(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	report := func(sender uint64) {
		m.send(sender, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
			DiskFree: 1 << 40, StuckSnapshots: []*placementpb.StuckSnapshot{{RangeId: 1, ReplicaId: 2, NoConnection: true}},
		}}})
	}
	for i := range 300 {
		report(1)
		if m.tick(); m.replicasOn(2) == 0 || i < 100 && m.unfitness(2) != "" {
			t.Fatalf("after %d ticks: %q, %v", i, m.unfitness(2), m.ranges)
		}
	}
	m.until("the repair", func() bool { report(3); return m.replicasOn(2) == 0 })
}

func TestVoterThatNoSnapshotReachesIsReplaced(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 2)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(5000))})
	m.unfit = 2
	m.until("the repair", func() bool { m.reportStuck(); return m.replicasOn(2) == 0 })
	if m.replicasOn(4) != 2 {
		t.Errorf("ranges: %v", m.ranges)
	}
}

// ticksUntilUnfit repairs a range onto node 4, whose learner does not catch up, and counts the ticks until
// that node is unfit. It returns 0 if that does not happen. report changes the leader's reports.
func ticksUntilUnfit(t *testing.T, report func(tick int, poll *placementpb.ReplicaPoll, voters []*rangepb.ReplicaProgress, learner *rangepb.ReplicaProgress)) (int, string) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.set(0, &placementpb.Settings{RepairAfterMs: new(uint64(500))})
	m.unfit, m.down[2] = 4, true
	m.until("the learner", func() bool { return m.ranges[1].ReplicaOn(4) != nil })
	for tick := 1; tick < 1000; tick++ {
		m.amend = func(poll *placementpb.ReplicaPoll, all []*rangepb.ReplicaProgress) {
			report(tick, poll, all[:3], all[3])
		}
		if m.tick(); m.unfitness(4) != "" {
			return tick, m.unfitness(4)
		}
	}
	return 0, ""
}

func TestLearnerIsJudgedByItsDistanceFromTheLog(t *testing.T) {
	for name, c := range map[string]struct {
		behind func(tick int) int
		// unfitAt is in seconds.
		unfitAt int
	}{
		"it takes no entries":          {func(int) int { return 500 }, 30},
		"it is slower than the writes": {func(tick int) int { return 500 + tick }, 30},
		"it needs a snapshot, too":     {func(tick int) int { return 500 * (tick / 100 % 2) }, 70},
		"it gains slowly":              {func(tick int) int { return 500 - tick/100 }, 0},
		"it recovers from a burst":     {func(tick int) int { return min(500+tick*tick, 20_000-tick) }, 0},
		"it gains and loses in turn":   {func(tick int) int { return 500 + tick%100 }, 40},
		"its snapshot takes long":      {func(int) int { return 0 }, 0},
	} {
		ticks, cause := ticksUntilUnfit(t, func(tick int, _ *placementpb.ReplicaPoll, _ []*rangepb.ReplicaProgress, learner *rangepb.ReplicaProgress) {
			learner.Behind = uint64(c.behind(tick))
		})
		if got := ticks / 10; got != c.unfitAt || got > 0 && !strings.Contains(cause, "does not catch up") {
			t.Errorf("%s: unfit after %d s, want %d: %s", name, got, c.unfitAt, cause)
		}
	}
}

func TestUnheardLearnerIsTriedByASecondLeader(t *testing.T) {
	for name, c := range map[string]struct {
		handsOver, nextHears bool
		unfitAt              int
	}{
		"the leader is at fault":  {true, true, 0},
		"the learner is at fault": {true, false, 8},
		"no other voter can lead": {false, false, 19},
	} {
		handedOver := 0
		ticks, cause := ticksUntilUnfit(t, func(tick int, poll *placementpb.ReplicaPoll, voters []*rangepb.ReplicaProgress, learner *rangepb.ReplicaProgress) {
			if poll.HandOver && c.handsOver {
				handedOver = tick
			}
			learner.Heard, learner.Down = false, true
			if handedOver > 0 {
				voters[0].Leader, voters[2].Leader = false, true
				learner.Heard, learner.Down = c.nextHears, !c.nextHears && tick > handedOver+10
			}
		})
		if ticks/10 != c.unfitAt {
			t.Errorf("%s: unfit after %d ticks, want %d s: %s", name, ticks, c.unfitAt, cause)
		}
	}
}

func TestDeliveredSnapshotClearsAVoter(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 2)
	deliver := func(rangeID uint64) {
		m.send(3, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
			DiskFree: 1 << 40, DeliveredSnapshots: []*placementpb.ReplicaRef{{RangeId: rangeID, ReplicaId: 2}},
		}}})
	}
	report := func() {
		m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
			DiskFree: 1 << 40, StuckSnapshots: []*placementpb.StuckSnapshot{{RangeId: 1, ReplicaId: 2, Cause: "no inodes"}},
		}}})
	}
	m.until("the finding", func() bool { report(); return m.unfitness(2) != "" })
	deliver(2)
	if m.tick(); m.unfitness(2) == "" {
		t.Error("the snapshot of another range clears it")
	}
	deliver(1)
	report() // The first sender does not know yet.
	if m.tick(); m.unfitness(2) != "" {
		t.Errorf("after the snapshot: %s", m.unfitness(2))
	}
	m.until("a relapse", func() bool { report(); return m.unfitness(2) != "" })
}
