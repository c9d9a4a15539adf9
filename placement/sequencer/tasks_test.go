package sequencer

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// checkControlsDirectory fails if a change of a ledger has not reached the controller.
func checkControlsDirectory(t testing.TB, s *Sequencer) {
	s.directory.all(func(x *ledger) {
		if got := s.control.Directory.Get(x.id); got != x.forControl() {
			t.Fatalf("the controller has %v, the sequencer %v", got, x.forControl())
		}
	})
}

// runTasks runs the due tasks inside the call that has made them due, unless the test has taken them.
func (m *elasticModel) runTasks() {
	if m.tasksTaken {
		return
	}
	tasks := &m.seq.Control().Tasks
	for task := tasks.Next(); task != nil; task = tasks.Next() {
		task.Run()
		tasks.Finish(task)
	}
}

// takeTasks leaves it to the test to run tasks, after the first scan.
func (m *elasticModel) takeTasks() {
	m.tick()
	m.tasksTaken = true
}

// slowDownTasks lets ticks, requests and failovers happen between a snapshot and its result.
func (m *elasticModel) slowDownTasks() {
	m.takeTasks()
	m.slowTasks = true
}

// beginTask takes a snapshot, unless a task is running, and reports whether one is running now.
func (m *elasticModel) beginTask() bool {
	if m.task == nil {
		m.task = m.seq.Control().Tasks.Next()
	}
	return m.task != nil
}

func (m *elasticModel) finishTask() {
	m.task.Run()
	m.seq.Control().Tasks.Finish(m.task)
	m.task = nil
	m.settle()
}

// beginStep ticks until the snapshot for the planner's next step is taken.
func (m *elasticModel) beginStep() {
	m.until("the planner's pause", m.beginTask)
}

func (m *elasticModel) sendPlacement(r *placementpb.PlacementRequest) *placementpb.PlacementResult {
	return m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Placement{Placement: r}}).GetPlacement()
}

// intentsFor counts the committed intents that have a reason.
func (m *elasticModel) intentsFor(reason rangepb.MoveReason) (n int) {
	for _, r := range m.state.Ranges() {
		if r.Intent.GetChange().GetReason() == reason {
			n++
		}
	}
	return n
}

// unbalanced returns a cluster whose running planner step moves two ranges to node 4.
func unbalanced(t *testing.T) *elasticModel {
	m := newElasticModel(t, 1, 4, 3, 12)
	m.deaf = true
	m.takeTasks()
	m.reportStores(100 * mib)
	m.beginStep()
	return m
}

func TestStalePlanIsDiscarded(t *testing.T) {
	everyRange := func(change func(m *elasticModel, d *rangepb.RangeDescriptor)) func(*elasticModel) {
		return func(m *elasticModel) {
			for _, r := range m.state.Ranges() {
				change(m, r.Desc)
			}
		}
	}
	for _, c := range []struct {
		name    string
		change  func(*elasticModel)
		moves   int
		rescans bool
	}{
		{"nothing", func(*elasticModel) {}, 2, false},
		{"ticks and sizes", func(m *elasticModel) { m.tick(); m.reportStores(101 * mib) }, 2, false},
		{"the term", func(m *elasticModel) { m.lead(); m.settle() }, 0, true},
		{"a transfer that was given up", func(m *elasticModel) { m.seq.HandOver(); m.settle(); m.seq.Resume(); m.settle() }, 0, false},
		{"the settings", func(m *elasticModel) {
			m.sendPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{PlannerOff: proto.Bool(true)}})
		}, 0, true},
		{"the members", func(m *elasticModel) { m.askMember(placementpb.MemberRequest_ACTION_ADD_LEARNER, 5) }, 0, true},
		{"a member's liveness", func(m *elasticModel) { m.down[3] = true; m.tick() }, 0, true},
		{"the destination's space", func(m *elasticModel) { m.reportSpace(4, &placementpb.StoreReport{DiskFree: 300 * mib}) }, 0, false},
		{"the descriptors", everyRange(func(m *elasticModel, d *rangepb.RangeDescriptor) { m.ask(splitAt(string(d.Start)+"\x00", false)) }), 0, false},
		{"the intents", everyRange(func(m *elasticModel, d *rangepb.RangeDescriptor) {
			m.sendPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: d.RangeId, NodeId: 3, TargetNodeId: 4})
		}), 0, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := unbalanced(t)
			c.change(m)
			m.finishTask()
			// An order would wait for the scan of changed members, which comes before the next step.
			if c.rescans && m.beginTask() {
				m.finishTask()
			}
			if intents := m.intentsFor(rangepb.MoveReason_MOVE_REASON_BYTES); intents != c.moves {
				t.Errorf("%d moves of the plan have begun, want %d", intents, c.moves)
			}
		})
	}
}

func TestDiscardedPlanIsMadeAgainWithoutAPause(t *testing.T) {
	m := unbalanced(t)
	m.sendPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{RepairAfterMs: proto.Uint64(9000)}})
	for m.beginTask() {
		m.finishTask()
	}
	if n := m.intentsFor(rangepb.MoveReason_MOVE_REASON_BYTES); n != 2 {
		t.Errorf("%d moves have begun, want 2", n)
	}
}

func TestPlannedMergeYieldsToAPinnedBoundary(t *testing.T) {
	for _, pinned := range []bool{false, true} {
		m := newElasticModel(t, 1, 3, 3, 1)
		m.set(0, &placementpb.Settings{MergeAfterMs: proto.Uint64(1)})
		m.ask(splitAt("m", true))
		m.takeTasks()
		m.reportStores(0)
		m.beginStep()
		m.ask(splitAt("m", !pinned))
		if m.finishTask(); m.seq.directory.get(2).merging() == pinned {
			t.Errorf("pinned=%t: merging=%t", pinned, pinned)
		}
	}
}

// The scan finds no replica on node 4 while it is a voter, and must not count for its removal.
func TestStaleScanCompletesNoRemoval(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.askPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 3, TargetNodeId: 4})
	m.awaitRest()
	m.takeTasks()
	m.down[3] = true
	if m.tick(); !m.beginTask() {
		t.Fatal("no scan")
	}
	m.down[3], m.deaf = false, true
	m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Member{Member: &placementpb.MemberRequest{Action: placementpb.MemberRequest_ACTION_REMOVE, NodeId: 4}}})
	m.finishTask()
	for range 10 {
		m.tick()
	}
	if m.state.Members().Get(4).GetRole() != placementpb.MemberRole_MEMBER_ROLE_LEAVING {
		t.Fatalf("members: %v", m.state.Members())
	}
	m.deaf = false
	m.slowDownTasks()
	m.remove(4)
}

// Node 4 has space for one range. A move takes it after the scan's snapshot, so a repair must not.
func TestScanCountsMovesThatBeganAfterItsSnapshot(t *testing.T) {
	for _, moved := range []bool{false, true} {
		m := newElasticModel(t, 1, 5, 3, 3)
		m.takeTasks()
		m.reportStores(60 * mib)
		m.sendPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 3, NodeId: 3, TargetNodeId: 5})
		m.until("the move that makes a scan due", func() bool { return m.replicasOn(3) == 2 })
		m.reportSpace(4, &placementpb.StoreReport{DiskFree: 1 << 40, Quota: 100 * mib})
		m.reportSpace(5, &placementpb.StoreReport{DiskFree: mib})
		m.beginTask()
		if m.deaf = true; moved {
			m.wantOutcome(outcomePending, "", m.sendPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 3, TargetNodeId: 4}))
		}
		m.finishTask()
		m.reportSpace(2, &placementpb.StoreReport{DiskFree: 1 << 40, Corrupt: []*placementpb.ReplicaRef{{RangeId: 2, ReplicaId: 2}}})
		m.settle()
		if in := m.state.Range(2).Intent; in == nil || (in.Change.NodeId == 4) == moved {
			t.Errorf("moved=%t: the repair begins with %v", moved, in)
		}
	}
}

func TestRemovalIsDecidedOnCurrentLiveness(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 1)
	m.takeTasks()
	if r := m.askMember(placementpb.MemberRequest_ACTION_REMOVE, 3); r != nil || !m.beginTask() {
		t.Fatalf("the removal needs no task: %v", r)
	}
	m.down[2], m.down[3] = true, true
	for m.tick(); m.beginTask(); {
		m.finishTask()
	}
	if r := m.last.GetMember(); r.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY {
		t.Errorf("removal: %v", r)
	}
}

func TestSnapshotDoesNotChange(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 3)
	report := func(bytes uint64, corrupt uint64) {
		m.reportSpace(2, &placementpb.StoreReport{
			DiskFree: bytes << 20, Corrupt: []*placementpb.ReplicaRef{{RangeId: corrupt, ReplicaId: 2}},
			Ranges: []*placementpb.RangeStats{{RangeId: 1, Epoch: 1, Bytes: bytes, ReadsPerSecond: float32(bytes)}},
		})
	}
	m.set(0, &placementpb.Settings{PlannerOff: proto.Bool(true)})
	report(1000, 3)
	status := &placementpb.PlacementRequest{WithRanges: true}
	want := m.askPlacement(status)
	m.takeTasks()
	if m.sendPlacement(status) != nil || !m.beginTask() {
		t.Fatal("the status needs no task")
	}
	report(2000, 1)
	m.ask(splitAt("0", false))
	m.sendPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 2, NodeId: 3, TargetNodeId: 4})
	if m.finishTask(); !proto.Equal(m.last.GetPlacement(), want) {
		t.Errorf("got %v, want %v", m.last, want)
	}
}

// After a transfer the nodes repeat their requests, so none may take effect later.
func TestWaitingRequestsAreBoundedAndRefusedByATransfer(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.takeTasks()
	drain := &placementpb.PlacementRequest{Action: actionDrain, NodeId: 3}
	waiting := 0
	for ; m.sendPlacement(drain) == nil; waiting++ {
		if waiting > 10_000 {
			t.Fatal("no request is refused")
		}
	}
	m.beginTask()
	m.seq.HandOver()
	out := m.seq.Ready()
	refused := slices.DeleteFunc(slices.Clone(out.Messages), func(e Envelope) bool {
		return e.Message.GetPlacement().GetReason() != placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING
	})
	if len(refused) != waiting {
		t.Errorf("%d of %d requests are refused", len(refused), waiting)
	}
	m.commit(slices.Clone(out.Proposals))
	m.seq.Resume()
	for m.settle(); m.beginTask(); {
		m.finishTask()
	}
	if m.state.Members().Get(3).Draining {
		t.Error("a refused request has taken effect")
	}
}

func TestWaitingDrainIsNotAppliedLate(t *testing.T) {
	undrain := func(m *elasticModel) {
		m.sendPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_UNDRAIN, NodeId: 3})
	}
	for name, c := range map[string]struct {
		meanwhile func(*elasticModel)
		draining  bool
	}{
		"nothing":       {func(*elasticModel) {}, true},
		"a new session": {func(m *elasticModel) { m.subscribe(1); m.settle() }, false},
		"an undrain":    {undrain, false},
		"an undrain and a stale survey": {func(m *elasticModel) {
			undrain(m)
			m.sendPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{RepairAfterMs: proto.Uint64(9000)}})
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newElasticModel(t, 1, 4, 3, 1)
			m.takeTasks()
			if m.sendPlacement(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 3}) != nil || !m.beginTask() {
				t.Fatal("the drain needs no task")
			}
			for c.meanwhile(m); m.beginTask(); {
				m.finishTask()
			}
			if got := m.state.Members().Get(3).Draining; got != c.draining {
				t.Errorf("draining is %t", got)
			}
		})
	}
}
