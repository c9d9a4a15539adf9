package sequencer

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// elasticModel is a real sequencer and meta state among modelled Raft groups. Node 1 leads
// every group and is never removed. A group is the descriptor that its log has.
type elasticModel struct {
	// addsAnyway turns etcd's strict check off for additions, which it rejects while members are down.
	addsAnyway bool
	t          testing.TB
	rng        *rand.Rand
	seq        *Sequencer
	state      *meta.State
	term       uint64
	index      uint64
	// failEvery is the mean number of commits between failovers, 0 for none.
	failEvery int
	// task has its snapshot and has not run. slowTasks: tick and ask run them, at random times.
	task      *control.Task
	slowTasks bool
	// tasksTaken: no task runs by itself.
	tasksTaken bool

	metaGroup *rangepb.RangeDescriptor
	ranges    map[uint64]*rangepb.RangeDescriptor
	down      map[uint64]bool
	// splitOrders counts those to any node.
	splitOrders int
	// splitOrderedOn is the node that got the last.
	splitOrderedOn uint64
	// deaf: leaders ignore polls.
	deaf bool
	// copying: the learners of ranges do not catch up.
	copying bool
	// unfit is a node whose learners do not either, or 0.
	unfit uint64
	// woken lists the receiver of each Wake.
	woken []uint64
	// amend, unless nil, changes the progress that a polled leader reports.
	amend    func(*placementpb.ReplicaPoll, []*rangepb.ReplicaProgress)
	sessions map[uint64]uint64
	inbox    []*placementpb.FromSequencer // of node 1
	last     *placementpb.FromSequencer   // the last answer to node 1
}

func incarnationOf(node uint64) []byte {
	return bytes.Repeat([]byte{byte(node)}, meta.IncarnationBytes)
}

func newElasticModel(t testing.TB, seed uint64, nodes, replicas, ranges int) *elasticModel {
	m := &elasticModel{
		t: t, rng: rand.New(rand.NewPCG(seed, 0)), state: meta.New(), metaGroup: &rangepb.RangeDescriptor{},
		ranges: map[uint64]*rangepb.RangeDescriptor{}, down: map[uint64]bool{}, sessions: map[uint64]uint64{},
	}
	var boundaries [][]byte
	for i := 1; i < ranges; i++ {
		boundaries = append(boundaries, fmt.Appendf(nil, "%06d", i))
	}
	for id := uint64(1); id <= uint64(nodes); id++ {
		m.metaGroup.Replicas = append(m.metaGroup.Replicas, &rangepb.Replica{NodeId: id, ReplicaId: id})
		m.sessions[id] = 0
	}
	b := meta.NewBootstrap(7, boundaries, m.metaGroup.Replicas[:min(nodes, replicas)])
	for id := uint64(1); id <= uint64(nodes); id++ {
		b.Nodes = append(b.Nodes, &placementpb.Node{NodeId: id, PeerUrls: []string{fmt.Sprint(id)}, Incarnation: incarnationOf(id)})
	}
	for _, d := range b.Ranges {
		m.ranges[d.RangeId] = d
	}
	m.seq = New(Config{Bootstrap: b, Config: control.Config{Replicas: replicas, WakeTasks: m.runTasks}, NewSecret: func() []byte { return make([]byte, placementpb.TokenSecretBytes) }})
	m.lead()
	m.tick()
	return m
}

func (m *elasticModel) lead() {
	m.term++
	m.inbox = nil
	m.seq.SetVoters(true, nil) // rounds are not the subject
	m.seq.Lead(m.term, m.state)
	for id := uint64(1); id < 32; id++ {
		if _, started := m.sessions[id]; started && !m.down[id] {
			m.subscribe(id)
		}
	}
}

func (m *elasticModel) send(node uint64, msg *placementpb.ToSequencer) {
	msg.ClusterId, msg.NodeId, msg.Session = 7, node, m.sessions[node]
	m.seq.Receive(msg)
}

func (m *elasticModel) subscribe(node uint64) {
	m.sessions[node]++
	m.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{MaxVersion: uint32(placementpb.MaxVersion)}}})
}

func (m *elasticModel) progress(d *rangepb.RangeDescriptor) (all []*rangepb.ReplicaProgress) {
	for _, r := range d.Replicas {
		up := !m.down[r.NodeId]
		caughtUp := up && !((m.copying || r.NodeId == m.unfit) && r.Learner && d != m.metaGroup)
		all = append(all, &rangepb.ReplicaProgress{ReplicaId: r.ReplicaId, Learner: r.Learner, Leader: r.NodeId == 1, Heard: up, Down: !up, CaughtUp: caughtUp})
	}
	return all
}

// after makes a change, which must fit the group.
func (m *elasticModel) after(d *rangepb.RangeDescriptor, c *rangepb.ReplicaChange) *rangepb.RangeDescriptor {
	next, err := d.After(c)
	if err != nil {
		m.t.Fatal(err)
	}
	return next
}

// settle runs everything that needs no tick.
func (m *elasticModel) settle() {
	for {
		if m.seq.ReconcileDue() {
			if c := m.seq.Reconcile(m.progress(m.metaGroup), false).Change; c != nil {
				if c.Kind == rangepb.ReplicaChange_KIND_ADD_LEARNER && m.metaGroup.ReplicaOn(c.NodeId) == nil {
					// A member has one replica ID for good, with which it may return to the group.
					m.metaGroup = proto.CloneOf(m.metaGroup)
					m.metaGroup.Replicas = append(m.metaGroup.Replicas, &rangepb.Replica{NodeId: c.NodeId, ReplicaId: c.ReplicaId, Learner: true})
				} else {
					m.metaGroup = m.after(m.metaGroup, c)
				}
				m.seq.Control().ReconcileSoon()
			}
		}
		out := m.seq.Ready()
		if out.Empty() && len(m.inbox) == 0 && !m.seq.ReconcileDue() {
			if len(m.ranges) < 100 {
				checkControlsDirectory(m.t, m.seq)
			}
			return
		}
		proposals := slices.Clone(out.Proposals)
		for _, e := range out.Messages {
			if e.Message.GetSplitOrder() != nil {
				m.splitOrders++
				m.splitOrderedOn = e.NodeID
			}
			if e.Message.GetWake() != nil {
				m.woken = append(m.woken, e.NodeID)
			}
			// Node 1 also stands in for the leader of a range that the planner has moved off it.
			if d := m.ranges[e.Message.GetWake().GetRangeId()]; e.NodeID == 1 || d != nil && d.ReplicaOn(1) == nil {
				m.inbox = append(m.inbox, e.Message)
			}
		}
		m.commit(proposals)
		inbox := m.inbox
		m.inbox = nil
		for _, msg := range inbox {
			m.deliver(msg)
		}
	}
}

// commit applies proposals until the sequencer fails, which loses the rest.
func (m *elasticModel) commit(proposals []*placementpb.MetaCommand) {
	for _, cmd := range proposals {
		if m.failEvery > 0 && m.rng.IntN(m.failEvery) == 0 {
			m.seq.StepDown()
			m.lead()
			return
		}
		m.index++
		if _, err := m.state.Apply(m.index, m.term, cmd); err != nil {
			m.t.Fatal(err)
		}
		m.seq.Applied(m.index, cmd)
		for _, gone := range cmd.GetChangeMembers().GetHeader().GetRemoved() {
			m.eachGroup(func(d *rangepb.RangeDescriptor) {
				if d.ReplicaOn(gone) != nil {
					m.t.Fatalf("node %d is removed while %v lists it", gone, d)
				}
			})
		}
	}
}

func (m *elasticModel) eachGroup(visit func(*rangepb.RangeDescriptor)) {
	visit(m.metaGroup)
	for _, d := range m.ranges {
		visit(d)
	}
}

func (m *elasticModel) deliver(msg *placementpb.FromSequencer) {
	switch b := msg.Body.(type) {
	case *placementpb.FromSequencer_Wake:
		if d := m.ranges[b.Wake.RangeId]; d != nil {
			m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: &placementpb.Register{RangeId: d.RangeId, Epoch: d.Epoch, Term: 1}}})
		}
	case *placementpb.FromSequencer_Registered:
		for _, d := range b.Registered.Decided {
			m.split(d)
		}
	case *placementpb.FromSequencer_Decided:
		m.split(b.Decided)
	case *placementpb.FromSequencer_ReplicaPoll:
		if m.deaf {
			return
		}
		d := m.ranges[b.ReplicaPoll.RangeId]
		if in := b.ReplicaPoll.Intent; in != nil && in.Version == d.ReplicaSetVersion {
			change := in.Change
			if !change.KeepsQuorum(m.progress(d)) || m.rng.IntN(10) == 0 {
				change = nil
			}
			d = m.after(d, change)
			m.ranges[d.RangeId] = d
		}
		progress := m.progress(d)
		if m.amend != nil {
			m.amend(b.ReplicaPoll, progress)
		}
		m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_ReplicaReport{ReplicaReport: &placementpb.ReplicaReport{Desc: d, Progress: progress}}})
	case *placementpb.FromSequencer_Member, *placementpb.FromSequencer_Split, *placementpb.FromSequencer_Deactivated,
		*placementpb.FromSequencer_Placement, *placementpb.FromSequencer_SplitOrder:
		m.last = msg
	}
}

func (m *elasticModel) split(decided *placementpb.Decided) {
	s := decided.GetSplit()
	if d := m.ranges[decided.RangeId]; d.Epoch < s.Left.Epoch {
		if d.ReplicaSetVersion != s.Left.ReplicaSetVersion {
			m.t.Fatalf("a split takes %v back to %v", d, s.Left)
		}
		m.ranges[d.RangeId], m.ranges[s.Right.RangeId] = s.Left, s.Right
	}
	m.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Report{Report: &placementpb.Report{RangeId: decided.RangeId, MetaIndex: decided.MetaIndex}}})
}

func (m *elasticModel) tick() {
	for _, id := range slices.Sorted(maps.Keys(m.sessions)) {
		if !m.down[id] { // Only this shows that a member outside the meta group is alive.
			m.send(id, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_HeartbeatAck{HeartbeatAck: &placementpb.HeartbeatAck{}}})
		}
	}
	m.seq.Tick()
	m.settle()
	for m.slowTasks && m.beginTask() && m.rng.IntN(2) == 0 {
		m.finishTask()
	}
}

// ask sends a request of node 1 and returns the answer, nil if a failover lost it.
func (m *elasticModel) ask(msg *placementpb.ToSequencer) *placementpb.FromSequencer {
	m.last = nil
	m.send(1, msg)
	m.settle()
	for m.slowTasks && m.last == nil && m.beginTask() {
		m.finishTask()
	}
	return m.last
}

func (m *elasticModel) askSplit() *placementpb.SplitResult {
	key := fmt.Appendf(nil, "%06d/%d", m.rng.IntN(4), m.rng.Int())
	return m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Split{Split: &placementpb.SplitRequest{Id: 1, Key: key}}}).GetSplit()
}

func (m *elasticModel) askMember(action placementpb.MemberRequest_Action, node uint64) *placementpb.MemberResult {
	adds := action == placementpb.MemberRequest_ACTION_ADD || action == placementpb.MemberRequest_ACTION_ADD_LEARNER
	return m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Member{Member: &placementpb.MemberRequest{
		Id: 1, Action: action, NodeId: node, PeerUrls: []string{fmt.Sprint(node)}, Strict: !adds || !m.addsAnyway, MaxLearners: 1,
	}}}).GetMember()
}

// until repeats a step, with ticks between, until it reports success.
func (m *elasticModel) until(what string, step func() bool) {
	m.t.Helper()
	for range 2000 {
		if step() {
			return
		}
		if m.failEvery > 0 && m.rng.IntN(3) == 0 && len(m.ranges) < 40 {
			m.askSplit()
		}
		m.tick()
	}
	m.t.Fatalf("%s never ends", what)
}

func (m *elasticModel) addLearner(node uint64) {
	m.until("add", func() bool {
		m.askMember(placementpb.MemberRequest_ACTION_ADD_LEARNER, node)
		return m.state.Members().Get(node) != nil
	})
	m.subscribe(node)
	m.until("start", func() bool {
		m.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Node{Node: &placementpb.NodeRegister{
			Id: 1, Node: &placementpb.Node{NodeId: node, Incarnation: incarnationOf(node)}}}})
		m.settle()
		return m.state.Members().Get(node).Started()
	})
}

func (m *elasticModel) grow(node uint64) {
	m.addLearner(node)
	m.until("promote", func() bool {
		m.askMember(placementpb.MemberRequest_ACTION_PROMOTE, node)
		return m.state.Members().Get(node).Role == placementpb.MemberRole_MEMBER_ROLE_VOTER
	})
}

func (m *elasticModel) remove(node uint64) {
	m.until("remove", func() bool {
		m.askMember(placementpb.MemberRequest_ACTION_REMOVE, node)
		return m.state.Members().Removed(node)
	})
	delete(m.sessions, node)
}

func (m *elasticModel) awaitJobs() {
	m.until("the jobs", func() bool {
		r := m.askMember(placementpb.MemberRequest_ACTION_LIST_JOBS, 0)
		return r != nil && !r.Refused && len(r.Jobs) == 0
	})
}

func (m *elasticModel) wantVoters(ranges, metaGroup int) {
	m.t.Helper()
	m.eachGroup(func(d *rangepb.RangeDescriptor) {
		want := ranges
		if d == m.metaGroup {
			want = metaGroup
		}
		if len(d.Voters()) != want {
			m.t.Fatalf("want %d voters: %v", want, d)
		}
	})
}

func TestJobsFinishThroughFailoversAndSplits(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			replicas := []int{3, 5}[seed%2]
			m := newElasticModel(t, seed, 1, replicas, 4)
			m.failEvery = 12
			if seed%4 >= 2 {
				m.slowDownTasks()
			}
			for node := 2; node <= 7; node++ {
				m.grow(uint64(node))
				m.wantVoters(min(node, replicas), min(node, 5))
			}
			for i, offset := range m.rng.Perm(6) {
				node, left := uint64(offset+2), 6-i
				m.down[node] = left > 1 && m.rng.IntN(2) == 0
				m.remove(node)
				m.awaitJobs()
				m.wantVoters(min(left, replicas), min(left, 5))
			}
			m.failEvery = 0
			for range 20 {
				m.tick()
			}
			for _, r := range m.state.Ranges() {
				if !proto.Equal(r.Desc, m.ranges[r.Desc.RangeId]) || r.Intent != nil {
					t.Errorf("the directory has %v with the intent %v, the range has %v", r.Desc, r.Intent, m.ranges[r.Desc.RangeId])
				}
			}
		})
	}
}

func TestIntentExcludesSplitsAndQuiescence(t *testing.T) {
	m := newElasticModel(t, 1, 1, 5, 1)
	m.deaf = true
	m.addLearner(2)
	m.until("an intent", func() bool { return m.state.Range(1).Intent != nil })
	if r := m.askSplit(); r.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_BUSY {
		t.Errorf("split: %v", r)
	}
	deactivate := func() *placementpb.Deactivated {
		return m.ask(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Deactivate{Deactivate: &placementpb.Deactivate{
			RangeId: 1, Term: 1, Resolved: m.seq.directory.get(1).last}}}).GetDeactivated()
	}
	if r := deactivate(); !r.GetRefused() {
		t.Errorf("deactivation during the intent: %v", r)
	}
	m.deaf = false
	m.awaitJobs()
	if r := deactivate(); r == nil || r.Refused {
		t.Errorf("deactivation after the intent: %v", r)
	}
}

func TestOutageTakesNoReplicaAway(t *testing.T) {
	m := newElasticModel(t, 1, 5, 5, 4)
	m.down[4], m.down[5] = true, true
	for range 1000 {
		m.tick()
	}
	m.wantVoters(5, 5)
	if r := m.askMember(placementpb.MemberRequest_ACTION_REMOVE, 3); r.Reason != placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY {
		t.Errorf("removal of one of three live members of five: %v", r)
	}
}

// Three of five members are a quorum of the meta group, but not of a range with two of its
// three replicas on the others.
func TestRemovalNeedsAQuorumInEveryRange(t *testing.T) {
	m := newElasticModel(t, 1, 5, 3, 1)
	m.down[2], m.down[3] = true, true
	m.tick()
	if r := m.askMember(placementpb.MemberRequest_ACTION_REMOVE, 3); r.Reason != placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY {
		t.Errorf("removal: %v", r)
	}
}

func TestAbandonedPromotionIsUndone(t *testing.T) {
	m := newElasticModel(t, 1, 3, 5, 4)
	m.addLearner(4)
	m.until("promote", func() bool { return m.askMember(placementpb.MemberRequest_ACTION_PROMOTE, 4).Pending })
	for range 599 {
		m.tick()
	}
	m.wantVoters(4, 4)
	if !m.state.Members().Get(4).Role.IsLearner() {
		t.Error("the member became a voter outside a request")
	}
	for range 20 {
		m.tick()
	}
	m.wantVoters(3, 3)
}

func BenchmarkGrowWith10000Ranges(b *testing.B) {
	for b.Loop() {
		newElasticModel(b, 1, 3, 5, 10_000).grow(4)
	}
}
