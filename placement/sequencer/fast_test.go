package sequencer

import (
	"bytes"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// fastCluster has three voters and one range. Node 1 has the sequencer. Its rounds are never
// confirmed, and its proposals commit only in commit.
type fastCluster struct {
	t           *testing.T
	seq         *Sequencer
	state       *meta.State
	term, index uint64
	session     uint64
	pending     []*placementpb.MetaCommand
	heard       []*placementpb.FromSequencer
}

func newFastCluster(t *testing.T, replicas int) *fastCluster {
	var voters []*rangepb.Replica
	for id := range uint64(replicas) {
		voters = append(voters, &rangepb.Replica{NodeId: id + 1, ReplicaId: id + 1})
	}
	b := meta.NewBootstrap(7, nil, voters)
	b.Nodes = []*placementpb.Node{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}}
	c := &fastCluster{t: t, state: meta.New(), seq: New(Config{Bootstrap: b, Config: control.Config{Replicas: replicas, WakeTasks: func() {}}, NewSecret: func() []byte {
		return bytes.Repeat([]byte{1}, placementpb.TokenSecretBytes)
	}})}
	c.lead()
	c.subscribe(1, c.term)
	c.reconcile()
	c.register(1, 5)
	return c
}

func (c *fastCluster) lead() {
	c.term, c.pending = c.term+1, nil
	c.seq.Lead(c.term, c.state)
	c.commit()
}

func (c *fastCluster) ready() {
	for out := c.seq.Ready(); !out.Empty(); out = c.seq.Ready() {
		c.pending = append(c.pending, out.Proposals...)
		for _, e := range out.Messages {
			c.heard = append(c.heard, e.Message)
		}
	}
}

func (c *fastCluster) commit() {
	for c.ready(); len(c.pending) > 0; c.ready() {
		cmd := c.pending[0]
		c.pending, c.index = c.pending[1:], c.index+1
		if _, err := c.state.Apply(c.index, c.term, cmd); err != nil {
			c.t.Fatal(err)
		}
		c.seq.Applied(c.index, cmd)
	}
}

func (c *fastCluster) reconcile() {
	c.seq.Reconcile([]*rangepb.ReplicaProgress{
		{ReplicaId: 1, Leader: true, Heard: true, CaughtUp: true}, {ReplicaId: 2, Heard: true, CaughtUp: true}, {ReplicaId: 3, Heard: true, CaughtUp: true},
	}, false)
	c.ready()
}

func (c *fastCluster) send(node uint64, m *placementpb.ToSequencer) {
	m.ClusterId, m.NodeId, m.Session = 7, node, c.session
	c.seq.Receive(m)
	c.ready()
}

func (c *fastCluster) subscribe(node, epoch uint64) {
	c.session++
	c.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{MaxVersion: uint32(placementpb.MaxVersion), Epoch: epoch}}})
}

func (c *fastCluster) register(node, term uint64) {
	c.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: &placementpb.Register{RangeId: 1, Epoch: 1, Term: term}}})
	c.commit()
}

// grantsAtOnce requests a grant and reports whether it came without a round. It then confirms
// all rounds, so that the outbox is empty.
func (c *fastCluster) grantsAtOnce(node, term uint64, leases ...int64) bool {
	c.heard = nil
	c.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{
		RangeId: 1, Epoch: 1, Term: term, Seq: 1, Count: 1, Leases: leases, LeaseWrites: make([]uint32, len(leases))}}})
	granted := slices.ContainsFunc(c.heard, func(m *placementpb.FromSequencer) bool { return m.GetGrant() != nil })
	c.seq.Confirmed(c.seq.speech.rounds.next - 1)
	c.ready()
	return granted
}

// marked returns a cluster whose range is fast in term 5.
func marked(t *testing.T) *fastCluster {
	c := newFastCluster(t, 3)
	for range 2 {
		if c.grantsAtOnce(1, 5) {
			t.Fatal("a mark is used before it is committed")
		}
	}
	if c.commit(); !c.grantsAtOnce(1, 5) {
		t.Fatal("a committed mark is not used")
	}
	return c
}

func TestSomeRangesAreNeverFast(t *testing.T) {
	remote := newFastCluster(t, 3)
	remote.subscribe(2, remote.term)
	remote.register(2, 6)
	for name, tc := range map[string]struct {
		*fastCluster
		node, term uint64
	}{
		"with other voters":   {newFastCluster(t, 2), 1, 5},
		"led on another node": {remote, 2, 6},
	} {
		tc.grantsAtOnce(tc.node, tc.term)
		if tc.commit(); tc.grantsAtOnce(tc.node, tc.term) || tc.state.FastRanges() != nil {
			t.Errorf("a range %s is fast", name)
		}
	}
}

func TestFastRangeIsConfirmedAgain(t *testing.T) {
	if marked(t).grantsAtOnce(1, 5, 99) {
		t.Error("a rejection is not confirmed")
	}
	c := marked(t)
	if c.register(1, 6); c.grantsAtOnce(1, 6) {
		t.Error("the mark of term 5 counts for term 6")
	}
	for name, cause := range map[string]func(*fastCluster){
		"a corrupt replica": func(c *fastCluster) {
			c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
				Corrupt: []*placementpb.ReplicaRef{{RangeId: 1, ReplicaId: 1}}}}})
			c.reconcile()
		},
		"a silent voter, without a write": func(c *fastCluster) {
			c.seq.Reconcile([]*rangepb.ReplicaProgress{{ReplicaId: 1, Leader: true}, {ReplicaId: 2}, {ReplicaId: 3, Down: true}}, false)
		},
		"a change of the meta group": func(c *fastCluster) {
			c.seq.Reconcile([]*rangepb.ReplicaProgress{{ReplicaId: 1, Leader: true}, {ReplicaId: 2}, {ReplicaId: 3}}, true)
		},
	} {
		c := marked(t)
		if cause(c); c.grantsAtOnce(1, 5) {
			t.Errorf("%s: the mark counts after its removal was proposed", name)
		}
		if c.commit(); c.state.FastRanges() != nil {
			t.Errorf("%s: the mark stays", name)
		}
	}
}

func TestFenceIsLifted(t *testing.T) {
	report := func(term uint64) func(*fastCluster) {
		return func(c *fastCluster) {
			c.subscribe(2, c.term)
			c.send(2, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_FenceReport{FenceReport: &placementpb.RangeTerm{RangeId: 1, Term: term}}})
		}
	}
	for _, tc := range []struct {
		name  string
		event func(*fastCluster)
		lifts bool
	}{
		{"the holder has seen the epoch", func(c *fastCluster) { c.subscribe(1, c.term) }, true},
		{"a delayed subscription of the holder", func(c *fastCluster) { c.subscribe(1, c.term-1) }, false},
		{"another node has seen the epoch", func(c *fastCluster) { c.subscribe(2, c.term) }, false},
		{"a later term has committed", report(6), true},
		{"the marked term has committed", report(5), false},
		{"a handover and another election", func(c *fastCluster) { c.seq.HandOver(); c.commit(); c.lead() }, false},
	} {
		c := marked(t)
		c.lead()
		c.heard = nil
		tc.event(c)
		cut := slices.ContainsFunc(c.heard, func(m *placementpb.FromSequencer) bool { return m.GetCut() != nil })
		if c.seq.Serving() != tc.lifts || cut != tc.lifts {
			t.Errorf("%s: serving %v, sent a cut %v", tc.name, c.seq.Serving(), cut)
		}
		if tc.lifts {
			c.reconcile()
		}
		if c.commit(); (c.state.FastRanges() == nil) != tc.lifts {
			t.Errorf("%s: the marks are %v", tc.name, c.state.FastRanges())
		}
	}
}

func TestHandOverLeavesNoFence(t *testing.T) {
	c := marked(t)
	c.seq.HandOver()
	c.commit()
	if c.lead(); !c.seq.Serving() {
		t.Error("the successor waits")
	}
}

func TestTheCutOfAFastGrantLeavesWithIt(t *testing.T) {
	c := marked(t)
	leader := c.session
	c.subscribe(2, c.term)
	c.session = leader
	withAppend := func() (cuts int) {
		c.grantsAtOnce(1, 5)
		for _, m := range c.heard {
			if m.GetCut().GetWithAppend() {
				cuts++
			}
		}
		return cuts
	}
	c.seq.Tick()
	for i := range maxAppendCuts {
		if n := withAppend(); n != 2 {
			t.Fatalf("grant %d brings %d cuts for two nodes", i, n)
		}
	}
	if n := withAppend(); n != 0 {
		t.Errorf("a busy sequencer sends %d cuts with a grant", n)
	}
	c.heard = nil
	c.seq.Cut()
	c.ready()
	if len(c.heard) != 2 || c.heard[1].GetCut().WithAppend {
		t.Errorf("the gathered cuts are %v, which no append need follow", c.heard)
	}
}

func TestASmallClusterHearsOfAbsentMembersOnlyWhenThatIsNews(t *testing.T) {
	c := newFastCluster(t, 3)
	// told returns the absent members of each heartbeat within some ticks.
	told := func(ticks int, late bool) (absent [][]uint64) {
		c.heard = nil
		for range ticks {
			c.seq.Tick()
			c.seq.Reconcile([]*rangepb.ReplicaProgress{{ReplicaId: 1, Leader: true, Heard: true}, {ReplicaId: 2, Heard: true}, {ReplicaId: 3, Heard: true, Late: late}}, false)
			c.seq.SendHeartbeats(c.index)
			c.ready()
		}
		for _, m := range c.heard {
			if h := m.GetHeartbeat(); h != nil {
				absent = append(absent, h.Absent)
			}
		}
		return absent
	}
	for i, step := range []struct {
		ticks int
		late  bool
		want  [][]uint64
	}{{1, false, [][]uint64{nil}}, {50, false, nil}, {1, true, [][]uint64{{3}}}, {50, true, nil}, {150, false, [][]uint64{nil}}} {
		if got := told(step.ticks, step.late); !slices.EqualFunc(got, step.want, slices.Equal) {
			t.Errorf("step %d: the heartbeats name %v, want %v", i, got, step.want)
		}
	}
	c.subscribe(2, c.term)
	if got := told(50, false); len(got) != 2 {
		t.Errorf("after a new session, two nodes get %d heartbeats", len(got))
	}
}
