package sequencer

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	actionMove   = placementpb.PlacementRequest_ACTION_MOVE
	actionDrain  = placementpb.PlacementRequest_ACTION_DRAIN
	actionCancel = placementpb.PlacementRequest_ACTION_CANCEL

	outcomeDone       = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE
	outcomePending    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_PENDING
	outcomeNotFound   = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND
	outcomeInvalid    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID
	outcomeImpossible = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_IMPOSSIBLE
	outcomeCancelled  = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_CANCELLED
	outcomeUnknown    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_UNKNOWN
)

// askPlacement repeats a request until a sequencer considers it.
func (m *elasticModel) askPlacement(r *placementpb.PlacementRequest) (result *placementpb.PlacementResult) {
	m.t.Helper()
	m.until("a request", func() bool {
		result = m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Placement{Placement: r}}).GetPlacement()
		return result != nil && !result.Refused
	})
	return result
}

// run starts a job and polls it to its end, as the admin service's callers do.
func (m *elasticModel) run(r *placementpb.PlacementRequest) (result *placementpb.PlacementResult) {
	m.t.Helper()
	m.until(r.Action.String(), func() bool {
		m.reportStores(0)
		result = m.askPlacement(r)
		r.Poll = result.Outcome != outcomeUnknown
		return r.Poll && result.Outcome != outcomePending
	})
	return result
}

func (m *elasticModel) set(replicas uint32, settings *placementpb.Settings) {
	m.t.Helper()
	m.wantOutcome(outcomeDone, "", m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Replicas: replicas, Settings: settings}))
}

func (m *elasticModel) wantOutcome(outcome placementpb.PlacementOutcome, message string, r *placementpb.PlacementResult) {
	m.t.Helper()
	if r.Outcome != outcome || !strings.Contains(r.Message, message) {
		m.t.Fatalf("want %s %q: %v", outcome, message, r)
	}
}

// reportStores has node 1, and every other live node, report its ranges at one size.
func (m *elasticModel) reportStores(bytes uint64, corrupt ...*placementpb.ReplicaRef) {
	for node := uint64(1); node <= uint64(len(m.sessions)); node++ {
		report := &placementpb.StoreReport{DiskFree: 1 << 40, Corrupt: corrupt}
		for _, r := range m.state.Ranges() {
			report.Ranges = append(report.Ranges, &placementpb.RangeStats{RangeId: r.Desc.RangeId, Epoch: r.Desc.Epoch, Bytes: bytes})
		}
		if !m.down[node] {
			m.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
		}
	}
}

func (m *elasticModel) replicasOn(node uint64) (n int) {
	for _, d := range m.ranges {
		if d.ReplicaOn(node) != nil {
			n++
		}
	}
	return n
}

func (m *elasticModel) awaitRest() {
	m.t.Helper()
	m.awaitJobs()
	m.until("the planner's jobs", func() bool { return len(m.askPlacement(&placementpb.PlacementRequest{}).Status.Jobs) == 0 })
}

func TestPlannerJobsFinishThroughFailoversAndSplits(t *testing.T) {
	for seed := range uint64(15) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := newElasticModel(t, seed, 6, 3, 4)
			m.failEvery = 25
			if seed%2 == 1 {
				m.slowDownTasks()
			}
			m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: actionMove, RangeId: 2, NodeId: 2, TargetNodeId: 5}))
			m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 3}))
			if n := m.replicasOn(3); n > 0 {
				t.Errorf("the drained node has %d replicas", n)
			}
			m.set(0, &placementpb.Settings{RepairAfterMs: proto.Uint64(500)})
			m.down[2] = true
			m.until("the repair", func() bool { return m.replicasOn(2) == 0 })
			m.down[2] = false
			for _, replicas := range []int{5, 3} {
				m.set(uint32(replicas), nil)
				m.awaitRest()
				m.wantVoters(replicas, 5)
			}
			if m.replicasOn(3) > 0 || m.metaGroup.HasVoterOn(3) {
				t.Error("the drained node got a replica or kept its meta vote")
			}
		})
	}
}

func TestRebalanceRunsWhileThePlannerIsOff(t *testing.T) {
	m := newElasticModel(t, 1, 6, 3, 12)
	m.set(0, &placementpb.Settings{PlannerOff: proto.Bool(true)})
	for range 50 {
		m.reportStores(100 << 20)
		m.tick()
	}
	plan := m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_PLAN}).Plan
	if m.replicasOn(4) > 0 || len(plan) != 18 {
		t.Fatalf("%d replicas have moved; the plan is %v", m.replicasOn(4), plan)
	}
	m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE}))
	for node := uint64(1); node <= 6; node++ {
		if n := m.replicasOn(node); n != 6 {
			t.Errorf("node %d has %d replicas", node, n)
		}
	}
}

func TestImpossibleRequestsChangeNothing(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 2)
	m.down[5] = true
	m.send(4, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{DiskUsed: 81, DiskFree: 1000, Quota: 100}}})
	m.tick()
	index := m.index
	for _, c := range []struct {
		request *placementpb.PlacementRequest
		outcome placementpb.PlacementOutcome
		message string
	}{
		{&placementpb.PlacementRequest{Action: actionMove, RangeId: 9, NodeId: 2, TargetNodeId: 4}, outcomeNotFound, "range 9"},
		{&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 2, TargetNodeId: 9}, outcomeNotFound, "node 9"},
		{&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 4, TargetNodeId: 2}, outcomeImpossible, "no voting replica"},
		{&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 2, TargetNodeId: 2}, outcomeImpossible, "already has"},
		{&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 2, TargetNodeId: 5}, outcomeImpossible, "is down"},
		{&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 2, TargetNodeId: 4}, outcomeImpossible, "free space"},
		{&placementpb.PlacementRequest{Action: actionDrain, NodeId: 2}, outcomeImpossible, "no live node has room"},
		{&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_MERGE, RangeId: 2}, outcomeImpossible, "last range"},
		{&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Replicas: 8}, outcomeInvalid, "replicas"},
		{&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Replicas: 5, Settings: &placementpb.Settings{RangeMaxBytes: proto.Uint64(16)}}, outcomeInvalid, "range-max-bytes"},
		{&placementpb.PlacementRequest{Action: actionCancel, JobId: "move-1"}, outcomeNotFound, "does not exist"},
	} {
		m.wantOutcome(c.outcome, c.message, m.askPlacement(c.request))
	}
	if m.tick(); m.index != index {
		t.Errorf("%d entries were committed", m.index-index)
	}
	m = newElasticModel(t, 1, 3, 5, 1)
	m.wantOutcome(outcomeImpossible, "only 2 nodes would remain", m.askPlacement(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 2}))
}

func TestCancelledMoveLeavesTheRangeWhereItWas(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.deaf = true
	move := &placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 2, TargetNodeId: 4}
	job := m.askPlacement(move).Job
	m.until("an intent", func() bool { return m.state.Range(1).Intent != nil })
	m.wantOutcome(outcomeDone, "", m.askPlacement(&placementpb.PlacementRequest{Action: actionCancel, JobId: job.Id}))
	m.deaf = false
	m.until("the end of the intent", func() bool { return m.state.Range(1).Intent == nil })
	m.awaitRest()
	move.Poll = true
	m.wantOutcome(outcomeCancelled, "", m.askPlacement(move))
	if m.wantVoters(3, 4); m.replicasOn(4) > 0 || m.replicasOn(2) != 1 {
		t.Errorf("range: %v", m.ranges[1])
	}
}

func TestReportedCorruptionIsRepairedWithoutASpareNode(t *testing.T) {
	m := newElasticModel(t, 1, 3, 5, 1)
	m.until("the repair", func() bool {
		m.reportStores(0, &placementpb.ReplicaRef{RangeId: 1, ReplicaId: 2})
		return m.ranges[1].HasVoterOn(2) && m.ranges[1].Replica(2) == nil
	})
	m.wantVoters(3, 3)
}

// All replicas had stopped over one delete, and an upgrade has revived two of them.
func TestAWithdrawnMajorityOfCorruptReplicasAllowsTheRepair(t *testing.T) {
	m := newElasticModel(t, 1, 3, 5, 1)
	last := &placementpb.ReplicaRef{RangeId: 1, ReplicaId: 3}
	m.deaf = true
	m.reportStores(0, &placementpb.ReplicaRef{RangeId: 1, ReplicaId: 1}, &placementpb.ReplicaRef{RangeId: 1, ReplicaId: 2}, last)
	m.deaf = false
	m.until("the repair", func() bool {
		m.reportStores(0, last)
		return m.ranges[1].HasVoterOn(3) && m.ranges[1].Replica(3) == nil
	})
	if m.wantVoters(3, 3); m.ranges[1].Replica(2) == nil {
		t.Error("a revived replica was replaced")
	}
}

func TestRevivedRangeReplacesItsDeadVoter(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.deaf, m.down[3] = true, true
	m.tick()
	m.reportStores(0, &placementpb.ReplicaRef{RangeId: 1, ReplicaId: 1}, &placementpb.ReplicaRef{RangeId: 1, ReplicaId: 2})
	m.reportStores(0)
	for _, store := range m.askPlacement(&placementpb.PlacementRequest{}).Status.Stores {
		if len(store.Corrupt) > 0 {
			t.Errorf("a revived replica counts as corrupt: %v", store)
		}
	}
	m.deaf = false
	m.set(0, &placementpb.Settings{RepairAfterMs: proto.Uint64(500)})
	m.until("the repair", func() bool { return m.replicasOn(3) == 0 })
}

func TestSplitOrdersBackOff(t *testing.T) {
	m := newElasticModel(t, 1, 1, 5, 1)
	m.set(0, &placementpb.Settings{RangeMaxBytes: proto.Uint64(1 << 30)})
	orders := 0
	for range 1000 {
		m.last = nil
		m.reportStores(9 << 30)
		if m.tick(); m.last.GetSplitOrder() != nil {
			orders++
		}
	}
	if orders != 6 { // after 0, 3, 9, 21, 45 and 93 s
		t.Errorf("%d orders in 100 s", orders)
	}
}

func TestSplitOrdersStartOverAfterAPause(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 1)
	for _, phase := range []struct {
		planning      bool
		ticks, orders int
	}{{true, 300, 4}, {false, 600, 0}, {true, 300, 4}} { // after 0, 3, 9 and 21 s
		m.set(0, &placementpb.Settings{PlannerOff: proto.Bool(!phase.planning)})
		orders := 0
		for range phase.ticks {
			m.last = nil
			st := &placementpb.RangeStats{RangeId: 1, Epoch: m.state.Range(1).Desc.Epoch, WritesPerSecond: 1000}
			report := &placementpb.StoreReport{Ranges: []*placementpb.RangeStats{st}, Utilization: &placementpb.Utilization{Link: 100}}
			m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
			m.tick()
			if m.last.GetSplitOrder() != nil {
				orders++
			}
		}
		if orders != phase.orders {
			t.Errorf("%d orders in the phase %+v", orders, phase)
		}
	}
}

func TestDrainIsAcceptedWhileAMoveOccupiesTheSpareNode(t *testing.T) {
	m := newElasticModel(t, 1, 4, 3, 1)
	m.deaf = true
	m.askPlacement(&placementpb.PlacementRequest{Action: actionMove, RangeId: 1, NodeId: 2, TargetNodeId: 4})
	m.until("an intent", func() bool { return m.state.Range(1).Intent != nil })
	added := m.after(m.ranges[1], m.state.Range(1).Intent.Change)
	m.ranges[1] = added
	m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_ReplicaReport{ReplicaReport: &placementpb.ReplicaReport{Desc: added}}})
	drain := &placementpb.PlacementRequest{Action: actionDrain, NodeId: 3}
	m.wantOutcome(outcomePending, "", m.askPlacement(drain))
	m.deaf = false
	m.wantOutcome(outcomeDone, "", m.run(drain))
}

func TestRequestsThatCouldNeverFinishAreRejected(t *testing.T) {
	m := newElasticModel(t, 1, 6, 3, 2)
	m.down[3] = true
	m.tick()
	rebalance := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE}
	m.wantOutcome(outcomeImpossible, "is down and holds range", m.askPlacement(rebalance))
	m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 3}))
	m.wantOutcome(outcomeDone, "", m.run(rebalance))

	m = newElasticModel(t, 1, 3, 5, 2)
	m.askMember(placementpb.MemberRequest_ACTION_ADD, 4) // and never started
	m.wantOutcome(outcomeImpossible, "lacks a replica", m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_MERGE, RangeId: 1}))
}

// The model's replicas never answer the polls of a merge.
func TestMergeThatCannotFinishBacksOffAndCanBeCancelled(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 2)
	merge := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_MERGE, RangeId: 1}
	job := m.askPlacement(merge).Job
	x, y := m.seq.directory.get(1), m.seq.directory.get(2)
	blocked := 0
	for range 1000 {
		if m.tick(); y.merging() {
			blocked++
		}
	}
	if blocked == 0 || blocked > 200 {
		t.Errorf("the ranges were merging for %d of 1000 ticks", blocked)
	}
	m.until("another attempt", x.merging)
	m.wantOutcome(outcomeDone, "", m.askPlacement(&placementpb.PlacementRequest{Action: actionCancel, JobId: job.Id}))
	for range 1000 {
		if x.merging() || y.merging() {
			t.Fatal("the merge goes on")
		}
		m.tick()
	}
	merge.Poll = true
	m.wantOutcome(outcomeCancelled, "", m.askPlacement(merge))
}

func TestFewerReplicasKeepAGoodCopyWhileThePlannerIsOff(t *testing.T) {
	for corrupt := uint64(1); corrupt <= 3; corrupt++ {
		m := newElasticModel(t, 1, 3, 3, 1)
		m.set(0, &placementpb.Settings{PlannerOff: new(true)})
		m.reportStores(1000, &placementpb.ReplicaRef{RangeId: 1, ReplicaId: corrupt})
		m.set(1, nil)
		m.until("one replica", func() bool { return len(m.ranges[1].Replicas) == 1 })
		if m.ranges[1].Replica(corrupt) != nil {
			t.Errorf("only the corrupt replica %d is left", corrupt)
		}
	}
}

func TestMergeOfACorruptRangeIsRejectedWhileThePlannerIsOff(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 2)
	m.set(0, &placementpb.Settings{PlannerOff: proto.Bool(true)})
	m.reportStores(0, &placementpb.ReplicaRef{RangeId: 2, ReplicaId: 2})
	m.wantOutcome(outcomeImpossible, "corrupt", m.askPlacement(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_MERGE, RangeId: 1}))
}

func TestBlockedRebalanceEndsWhenThePlannerIsOff(t *testing.T) {
	for _, offAtFirst := range []bool{true, false} {
		m := newElasticModel(t, 1, 4, 3, 2)
		m.set(0, &placementpb.Settings{PlannerOff: proto.Bool(offAtFirst), RepairAfterMs: proto.Uint64(5000)})
		rebalance := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE}
		m.wantOutcome(outcomePending, "", m.askPlacement(rebalance))
		m.down[3], rebalance.Poll = true, true
		for range 10 {
			m.tick()
		}
		if !offAtFirst {
			m.wantOutcome(outcomePending, "", m.askPlacement(rebalance))
			m.set(0, &placementpb.Settings{PlannerOff: proto.Bool(true)})
		}
		for range 100 {
			m.tick()
		}
		if n := m.replicasOn(3); n != 2 {
			t.Errorf("%d replicas were repaired with the planner off", 2-n)
		}
		m.wantOutcome(outcomeImpossible, "is down and holds range", m.askPlacement(rebalance))
	}
}

// After these requests only registered members vote. Without a quorum of them, a cluster that
// restarts could never elect a sequencer to register the others.
func TestSettingsAndDrainsWaitForARegisteredQuorum(t *testing.T) {
	for _, r := range []*placementpb.PlacementRequest{{Action: placementpb.PlacementRequest_ACTION_SET, Replicas: 1}, {Action: actionDrain, NodeId: 5}} {
		m := newElasticModel(t, 1, 5, 3, 1)
		for _, member := range m.seq.proposed.Members().Nodes[2:] {
			member.Incarnation = nil
		}
		for range 50 {
			m.tick()
			if result := m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Placement{Placement: r}}).GetPlacement(); !result.GetRefused() {
				t.Fatalf("%s with two of five members registered: %v", r.Action, result.GetOutcome())
			}
		}
		m.seq.proposed.Members().Get(3).Incarnation = incarnationOf(3)
		m.askPlacement(r)
		if m.seq.proposed.Members().Generation() == 0 {
			t.Errorf("%s has changed nothing", r.Action)
		}
	}
}

func TestMemberChangesWaitForARegisteredQuorum(t *testing.T) {
	for _, r := range []*placementpb.MemberRequest{
		{Action: placementpb.MemberRequest_ACTION_UPDATE, NodeId: 1, Strict: true},
		{Action: placementpb.MemberRequest_ACTION_ADD_LEARNER, NodeId: 6, Strict: true, MaxLearners: 1},
		{Action: placementpb.MemberRequest_ACTION_ADD, NodeId: 6},
		{Action: placementpb.MemberRequest_ACTION_REMOVE, NodeId: 5},
	} {
		r.PeerUrls = []string{"new"}
		m := newElasticModel(t, 1, 5, 3, 1)
		for _, member := range m.seq.proposed.Members().Nodes[2:] {
			member.Incarnation = nil
		}
		ask := func() *placementpb.MemberResult {
			m.tick()
			return m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Member{Member: r}}).GetMember()
		}
		for range 50 {
			if result := ask(); result.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING {
				t.Errorf("%s with two of five members registered: %v", r.Action, result.GetReason())
				break
			}
		}
		m.seq.proposed.Members().Get(3).Incarnation = incarnationOf(3)
		if result := ask(); result.GetRefused() || result.GetNodes().Generation() == 0 {
			t.Errorf("%s with three of five members registered: %v", r.Action, result)
		}
	}
}

// Without the strict check, a removal may begin that would leave too few registered voters.
func TestMetaGroupKeepsARegisteredQuorum(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 1)
	m.seq.proposed.Members().Get(3).Incarnation = nil
	remove := &placementpb.MemberRequest{Action: placementpb.MemberRequest_ACTION_REMOVE, NodeId: 2}
	for range 50 {
		m.tick()
		m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Member{Member: remove}})
	}
	if !m.metaGroup.HasVoterOn(2) {
		t.Fatalf("only node 1 is registered in %v", m.metaGroup)
	}
	m.send(3, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Node{Node: &placementpb.NodeRegister{
		Id: 1, Node: &placementpb.Node{NodeId: 3, Incarnation: incarnationOf(3)}}}})
	m.until("the removal", func() bool { return m.state.Members().Removed(2) })
}
