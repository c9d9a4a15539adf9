package sequencer

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// mergeWorld is a sequencer with the ranges 1 to 3 on the nodes 1 to 3. Node 1 leads.
type mergeWorld struct {
	t           testing.TB
	seq         *Sequencer
	state       *meta.State
	term, index uint64
	// holding keeps proposals in uncommitted.
	holding     bool
	uncommitted []*placementpb.MetaCommand
	// polls are the unanswered ones by node, and heard everything else that node 1 got.
	polls map[uint64][]*placementpb.ReplicaPosition
	heard []*placementpb.FromSequencer
}

func newMergeWorld(t testing.TB) *mergeWorld {
	var replicas []*rangepb.Replica
	for id := uint64(1); id <= 3; id++ {
		replicas = append(replicas, &rangepb.Replica{NodeId: id, ReplicaId: id})
	}
	b := meta.NewBootstrap(7, [][]byte{[]byte("g"), []byte("t")}, replicas)
	for id := uint64(1); id <= 3; id++ {
		b.Nodes = append(b.Nodes, &placementpb.Node{NodeId: id, PeerUrls: []string{string(rune('0' + id))}, Incarnation: incarnationOf(id)})
	}
	w := &mergeWorld{t: t, state: meta.New()}
	w.seq = New(Config{Bootstrap: b, NewSecret: func() []byte { return make([]byte, placementpb.TokenSecretBytes) }})
	w.lead()
	w.register(1)
	w.register(2)
	return w
}

// lead starts a new term. What was not committed is lost.
func (w *mergeWorld) lead() {
	w.term++
	w.holding, w.uncommitted, w.polls = false, nil, map[uint64][]*placementpb.ReplicaPosition{}
	w.seq.SetVoters(true, nil)
	w.seq.Lead(w.term, w.state)
	w.settle()
	for id := uint64(1); id <= 3; id++ {
		w.subscribe(id)
	}
}

func (w *mergeWorld) subscribe(node uint64) *placementpb.Cut {
	w.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{MaxVersion: 7, StoredVersion: 7}}})
	return lastHeard(w, (*placementpb.FromSequencer).GetCut)
}

func (w *mergeWorld) send(node uint64, m *placementpb.ToSequencer) {
	m.ClusterId, m.NodeId = 7, node
	if n := w.seq.sessions.get(node); n != nil {
		m.Session = n.session
	}
	if m.GetSubscribe() != nil {
		m.Session++
	}
	w.seq.Receive(m)
	w.settle()
}

func (w *mergeWorld) settle() {
	for {
		out := w.seq.Ready()
		w.uncommitted = append(w.uncommitted, out.Proposals...)
		for _, e := range out.Messages {
			if p := e.Message.GetMergePoll(); p != nil {
				w.polls[e.NodeID] = append(w.polls[e.NodeID], p)
			} else if e.NodeID == 1 {
				w.heard = append(w.heard, e.Message)
			}
		}
		if out.Empty() && (w.holding || len(w.uncommitted) == 0) {
			checkControlsDirectory(w.t, w.seq)
			return
		}
		for ; !w.holding && len(w.uncommitted) > 0; w.uncommitted = w.uncommitted[1:] {
			w.index++
			if _, err := w.state.Apply(w.index, w.term, w.uncommitted[0]); err != nil {
				w.t.Fatal(err)
			}
			w.seq.Applied(w.index, w.uncommitted[0])
		}
	}
}

func lastHeard[T any](w *mergeWorld, get func(*placementpb.FromSequencer) *T) *T {
	for _, m := range slices.Backward(w.heard) {
		if body := get(m); body != nil {
			return body
		}
	}
	return nil
}

func (w *mergeWorld) register(id uint64) *placementpb.Registered {
	w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: &placementpb.Register{RangeId: id, Epoch: 1, Term: 1}}})
	return lastHeard(w, (*placementpb.FromSequencer).GetRegistered)
}

func (w *mergeWorld) grant(id uint64, leases ...int64) *placementpb.Grant {
	w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{
		RangeId: id, Epoch: w.state.Range(id).Desc.Epoch, Term: 1, Count: 1, Permit: placementpb.Unchecked,
		Leases: leases, LeaseWrites: make([]uint32, len(leases))}}})
	return lastHeard(w, (*placementpb.FromSequencer).GetGrant)
}

func (w *mergeWorld) start() {
	w.t.Helper()
	if !w.seq.merges.StartMerge(1) {
		w.t.Fatal("the merge does not start")
	}
	w.settle()
}

func (w *mergeWorld) report(node uint64, polls []*placementpb.ReplicaPosition) {
	for _, p := range polls {
		w.send(node, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_MergeReport{MergeReport: p}})
	}
}

// answer has nodes answer the polls that they have now.
func (w *mergeWorld) answer(nodes ...uint64) {
	polls := map[uint64][]*placementpb.ReplicaPosition{}
	for _, id := range nodes {
		polls[id], w.polls[id] = w.polls[id], nil
	}
	for _, id := range nodes {
		w.report(id, polls[id])
	}
}

func (w *mergeWorld) tick(n int) {
	for range n {
		w.seq.Tick()
		w.settle()
	}
}

func TestMergeFreezesTheRightRangeAndEndsWithItsReport(t *testing.T) {
	w := newMergeWorld(t)
	w.start()
	mark := w.grant(2).First
	w.answer(1, 2, 3)
	if g := w.grant(2); g.Reason != placementpb.RefusalReason_REFUSAL_REASON_BUSY {
		t.Errorf("the frozen range got %v", g)
	}
	commit := &placementpb.TxnCommit{Participants: []*placementpb.Participant{{RangeId: 2, Epoch: 1, Term: 1, Session: 1, Effects: []byte("e")}}}
	if reason := w.seq.directory.checkCommit(commit); reason != placementpb.RefusalReason_REFUSAL_REASON_BUSY {
		t.Errorf("a transaction on the frozen range: %v", reason)
	}
	last := w.grant(1).First
	w.answer(1, 2, 3)

	d, cut := lastHeard(w, (*placementpb.FromSequencer).GetDecided), lastHeard(w, (*placementpb.FromSequencer).GetCut)
	if m := d.GetMerge(); m == nil || m.RightMark != mark || d.Revision != last || string(m.Merged.End) != "t" {
		t.Fatalf("decided %v; the marks are %d and %d", d, last, mark)
	}
	if !slices.Equal(cut.Removed, []uint64{2}) || len(cut.Descriptors) != 1 || cut.Descriptors[0].Epoch != 2 {
		t.Errorf("cut %v", cut)
	}
	x := w.seq.directory.get(1)
	if !x.merging() || w.seq.merges.StartMerge(x.id) {
		t.Error("the merge is over before its report")
	}
	w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Report{Report: &placementpb.Report{RangeId: 1, MetaIndex: d.MetaIndex}}})
	w.start() // with range 3
}

func TestSilentReplicaNeverFreezesARange(t *testing.T) {
	w := newMergeWorld(t)
	w.start()
	for range mergeTicks {
		w.answer(1, 2)
		if g := w.grant(2); g.Refused {
			t.Fatal(g)
		}
		w.tick(1)
	}
	if w.seq.directory.get(1).merging() || w.seq.directory.get(2).merging() {
		t.Error("the attempt goes on")
	}
}

func TestALeftReplicaThatIsBehindHoldsUpTheMerge(t *testing.T) {
	w := newMergeWorld(t)
	missed := w.grant(1).First
	w.start()
	for range 2 {
		w.polls[3] = slices.DeleteFunc(w.polls[3], func(p *placementpb.ReplicaPosition) bool { return p.RangeId == 1 && p.Resolved >= missed })
		w.answer(1, 2, 3)
	}
	if w.state.Len() != 3 {
		t.Fatal("the range has grown although a replica lacks its last write")
	}
	w.tick(1)
	w.answer(1, 2, 3)
	w.answer(1, 2, 3)
	if w.state.Len() != 2 {
		t.Error("no merge after the replica has caught up")
	}
}

// A freeze without end would block the range's writes for as long as one replica is down.
func TestFreezeThawsAndItsReportsDoNotCountAgain(t *testing.T) {
	w := newMergeWorld(t)
	w.start()
	w.answer(1, 2, 3)
	w.answer(1, 2)
	late := w.polls[3]
	w.tick(mergeTicks)
	if g := w.grant(2); g.Refused || w.state.Len() != 3 {
		t.Fatalf("after the thaw: %v, %d ranges", g, w.state.Len())
	}
	clear(w.polls)
	w.start()
	w.answer(1, 2, 3)
	w.answer(1, 2)
	if w.report(3, late); w.state.Len() != 3 {
		t.Fatal("a report of the earlier freeze has completed the merge")
	}
	if w.answer(3); w.state.Len() != 2 {
		t.Error("no merge")
	}
}

func TestMergeSurvivesAFailoverAtEveryStep(t *testing.T) {
	const proposed, committed = 2, 3
	for step := range committed + 1 {
		w := newMergeWorld(t)
		w.start()
		w.holding = step == proposed
		for range min(step, proposed) {
			w.answer(1, 2, 3)
		}
		if cut := w.subscribe(1); len(cut.Descriptors) != w.state.Len() {
			t.Errorf("step %d: a first cut has %v", step, cut.Descriptors)
		}
		w.lead()
		decided := w.register(1).Decided
		if step == committed {
			if len(decided) != 1 || decided[0].GetMerge() == nil || !w.seq.directory.get(1).merging() || !w.register(2).Refused {
				t.Errorf("after the commit, the new leader gets %v", decided)
			}
			continue
		}
		if w.register(2); len(decided) > 0 || w.grant(2).Refused {
			t.Errorf("step %d: the failover is no thaw", step)
		}
		w.start()
	}
}

func TestMergeOfInactiveRangesActivatesTheLeftOne(t *testing.T) {
	w := newMergeWorld(t)
	w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Deactivate{Deactivate: &placementpb.Deactivate{
		RangeId: 2, Term: 1, Resolved: w.seq.directory.get(2).last}}})
	if x := w.seq.directory.get(2); x.active || !w.seq.merges.StartMerge(x.id) {
		t.Fatalf("no merge of %s", x)
	}
	w.settle()
	w.answer(1, 2, 3)
	w.answer(1, 2, 3)
	if decided := w.register(2).Decided; len(decided) != 1 || w.state.Range(3) != nil {
		t.Errorf("the leader gets %v", decided)
	}
}

func TestMergeNeedsTheSameVotersAndNoOtherChange(t *testing.T) {
	for name, change := range map[string]func(x, y *ledger){
		"other nodes":  func(_, y *ledger) { y.desc.Replicas[0].NodeId = 4 },
		"fewer nodes":  func(_, y *ledger) { y.desc.Replicas = y.desc.Replicas[1:] },
		"a learner":    func(x, _ *ledger) { x.desc.Replicas[0].Learner = true },
		"a joint move": func(x, _ *ledger) { x.desc.Replicas[0].Joint = true },
		"an intent":    func(_, y *ledger) { y.intent = &placementpb.ReplicaIntent{} },
		"a merge":      func(_, y *ledger) { y.merge = &merge{} },
		"a split": func(x, _ *ledger) {
			x.decided = []decided{{entry: &placementpb.Decided{Entry: &placementpb.Decided_Split{Split: &placementpb.DecidedSplit{}}}}}
		},
	} {
		w := newMergeWorld(t)
		x := w.seq.directory.get(1)
		if change(x, w.seq.directory.get(2)); w.seq.merges.StartMerge(x.id) || x.merging() {
			t.Errorf("a merge starts despite %s", name)
		}
	}
	w := newMergeWorld(t)
	if w.seq.merges.StartMerge(3) {
		t.Error("the last range merges")
	}
	w.start()
	for _, key := range []string{"c", "m"} {
		w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Split{Split: &placementpb.SplitRequest{Key: []byte(key), Permit: placementpb.Unchecked}}})
		if r := lastHeard(w, (*placementpb.FromSequencer).GetSplit); r.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_BUSY {
			t.Errorf("a split at %q during the merge: %v", key, r)
		}
	}
}

func TestLeasesCoverTheirKeysAfterAMerge(t *testing.T) {
	w := newMergeWorld(t)
	for id := int64(1); id <= 2; id++ {
		w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_LeaseGrant{LeaseGrant: &placementpb.LeaseGrant{Lease: id, Ttl: 100}}})
		w.grant(uint64(id), id)
	}
	w.start()
	w.answer(1, 2, 3)
	w.answer(1, 2, 3)
	w.grant(1, 1) // may be for a key of the former range 2
	for range 2 {
		for id, want := range map[int64]string{1: "-t", 2: "g-t"} {
			w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_LeaseQuery{LeaseQuery: &placementpb.LeaseQuery{Lease: id}}})
			if spans := lastHeard(w, (*placementpb.FromSequencer).GetLease).Spans; len(spans) != 1 || string(spans[0].Start)+"-"+string(spans[0].End) != want {
				t.Errorf("term %d: lease %d covers %v, want %s", w.term, id, spans, want)
			}
		}
		w.lead()
	}
}

// A first cut shows the merge's m at once. If a failover lost the activation, nothing would
// resolve that revision.
func TestMergeRaisesTheMarkOnlyOfADurablyActiveRange(t *testing.T) {
	w := newMergeWorld(t)
	x := w.seq.directory.get(1)
	deactivate := func() bool {
		w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Deactivate{Deactivate: &placementpb.Deactivate{
			RangeId: 1, Term: 1, Resolved: x.last}}})
		return !x.active
	}
	if !deactivate() {
		t.Fatal("the range stays active")
	}
	w.grant(2)
	stored := x.last
	w.holding = true
	w.start()
	w.answer(1, 2, 3)
	w.answer(1, 2, 3)
	if x.last != stored {
		t.Fatalf("m rises from %d to %d before the activation is committed", stored, x.last)
	}
	w.holding = false
	w.settle()
	if w.tick(1); w.state.Len() != 2 {
		t.Error("no merge after the activation")
	}

	w = newMergeWorld(t)
	x = w.seq.directory.get(1)
	if w.start(); deactivate() {
		t.Error("the left range is deactivated during the merge")
	}
	if w.tick(mergeTicks); !deactivate() {
		t.Error("the range stays active after the thaw")
	}
}

// The case for the thaw in R11: node 3 dies after the freeze, and nodes 1 and 2 are a quorum.
func TestPermanentFreezeBlocksARangeThatHasAQuorum(t *testing.T) {
	for _, permanent := range []bool{true, false} {
		w := newMergeWorld(t)
		x, y := w.seq.directory.get(1), w.seq.directory.get(2)
		w.start()
		w.answer(1, 2, 3)
		for range 10 * mergeTicks {
			if permanent {
				x.merge.ticks = 0
			}
			w.answer(1, 2)
			w.tick(1)
		}
		g := w.grant(2)
		busy := g.Reason == placementpb.RefusalReason_REFUSAL_REASON_BUSY
		if g.Refused != permanent || busy != permanent || x.merging() != permanent || y.merging() != permanent {
			t.Errorf("permanent=%t: grant %v, merging %t and %t", permanent, g, x.merging(), y.merging())
		}
	}
}
