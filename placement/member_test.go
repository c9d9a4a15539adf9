package placement_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// metaGroup is a meta group of real Raft groups, services and engines, one a
// node, and one client. Everything happens in order on the test's goroutine, and
// each batch is durable at once: what Raft promises before a sync is tested in
// raftgroup.
type metaGroup struct {
	t     *testing.T
	nodes []*metaNode
	msgs  []*raftpb.Message
	c     *client.Client
	// s is the node that the client takes for S's.
	s *metaNode
	// epochs are those of the client's sessions.
	epochs []uint64
}

type metaNode struct {
	net    *metaGroup
	id     uint64
	db     *pebble.DB
	svc    *placement.Service
	group  *raftgroup.Group
	member *placement.Member
	down   bool
	// restored counts the snapshots that were installed.
	restored int
	// refuse makes proposals fail as if raft had dropped them.
	refuse bool
}

// droppingGroup is a node's group whose proposals may be dropped.
type droppingGroup struct {
	*raftgroup.Group
	node *metaNode
}

func (g droppingGroup) Propose(data []byte) error {
	if g.node.refuse {
		return raftgroup.ErrNotLeader
	}
	return g.Group.Propose(data)
}

// newMetaGroup starts the nodes; the first leads, and S serves.
func newMetaGroup(t *testing.T, voters int) *metaGroup {
	t.Helper()
	n := &metaGroup{t: t}
	var ids []uint64
	for i := range voters {
		ids = append(ids, uint64(i+1))
	}
	for _, id := range ids {
		nd := &metaNode{net: n, id: id, db: memDB(t)}
		b := nd.db.NewBatch()
		n.must(raftlog.Bootstrap(nd.db, b, durable.MetaGroupID, ids, nil))
		n.must(b.Commit(pebble.NoSync))
		n.must(b.Close())
		var err error
		nd.svc, err = openService(nd.db, placement.Config{
			Sequencer: sequencer.Config{NewSecret: func() []byte { return make([]byte, placementpb.TokenSecretBytes) },
				Bootstrap: meta.NewBootstrap(7, nil, []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}})},
			Wake: func() {}, // run drives everybody
		})
		n.must(err)
		log, err := raftlog.Load(nd.db, durable.MetaGroupID)
		n.must(err)
		nd.group, err = raftgroup.New(raftgroup.Config{ID: durable.MetaGroupID, ReplicaID: id, Log: log, Machine: nd.svc,
			Logger: zap.NewNop(), Budget: raftlog.Unbounded(), LogLimit: func() uint64 { return 0 }, SlackTicks: func() int { return 0 },
			KeepEntries: 1, KeepBytes: 1, MaxLogBytes: 1})
		n.must(err)
		nd.member = placement.NewMember(nd.svc, droppingGroup{nd.group, nd})
		n.nodes = append(n.nodes, nd)
	}
	n.s = n.nodes[0]
	n.c = newClient(client.Config{
		ClusterID: 7, NodeID: 1, FirstSession: 1, Link: n, MetaReplica: 1, MetaTerm: func() uint64 { return n.nodes[0].group.Term() },
		Range:      func(uint64, *placementpb.FromSequencer) {},
		NewSession: func(epoch, _ uint64) { n.epochs = append(n.epochs, epoch) },
		Cut:        func(*placementpb.Cut) {},
	})
	for _, nd := range n.nodes {
		nd.svc.Attach(1, func(m *placementpb.FromSequencer) {
			n.s = nd
			n.c.Deliver(m)
		})
	}
	n.c.Start()
	if voters > 1 {
		n.must(n.nodes[0].group.Campaign())
	}
	n.run()
	if nd := n.serving(); nd != n.nodes[0] {
		t.Fatalf("the first node does not serve: %v", n.nodes[0].group.Status())
	}
	return n
}

func (n *metaGroup) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *metaGroup) Send(m *placementpb.ToSequencer) (recall func() bool) {
	n.s.svc.Receive(m)
	return nil
}

func (*metaGroup) Probe(uint64, *placementpb.ToSequencer) {}

func (n *metaGroup) Query(node, session, permit uint64, ranges []*placementpb.RangeEpoch, marks []int64) (int64, int64, bool) {
	return n.s.svc.Query(node, session, permit, ranges, marks)
}

// run goes on until nobody has anything to do.
func (n *metaGroup) run() {
	n.t.Helper()
	for range 1000 {
		for _, nd := range n.nodes {
			if !nd.down {
				nd.flush()
			}
		}
		if len(n.msgs) == 0 {
			return
		}
		msgs := n.msgs
		n.msgs = nil
		for _, m := range msgs {
			if to := n.nodes[m.GetTo()-1]; !to.down && !n.nodes[m.GetFrom()-1].down {
				_ = to.group.Step(m) // what does not fit is dropped
			}
		}
	}
	n.t.Fatal("it does not come to rest")
}

// flush is what the store and cmd/node's member of the meta group do.
func (nd *metaNode) flush() {
	t := nd.net
	t.t.Helper()
	for {
		nd.member.Drive()
		if !nd.group.HasReady() {
			return
		}
		b := nd.db.NewBatch()
		w, err := nd.group.Ready(b)
		t.must(err)
		t.must(b.Commit(pebble.NoSync))
		t.must(b.Close())
		for _, rs := range w.ReadStates {
			nd.member.Confirmed(rs.RequestCtx)
		}
		nd.send(w.Send)
		if w.NeedsSync || len(w.WhenDurable) > 0 {
			msgs, err := nd.group.Durable(w)
			t.must(err)
			nd.send(msgs)
		}
		for _, m := range w.Snapshots {
			nd.sendSnapshot(m)
		}
		if w.Install != nil {
			nd.install(w.Install)
		}
	}
}

// sendSnapshot sends the rows of the group in the message: range/snapshot streams them.
func (nd *metaNode) sendSnapshot(m *raftpb.Message) {
	t := nd.net
	md, err := raftlog.ReadMetadata(nd.db, durable.MetaGroupID)
	t.must(err)
	m = proto.CloneOf(m)
	m.Snapshot.Metadata = md
	b := nd.db.NewBatch()
	for _, kind := range []byte{durable.KindApplied, durable.KindConfState, durable.KindState} {
		it, err := nd.db.NewIter(&pebble.IterOptions{LowerBound: durable.GroupKey(durable.MetaGroupID, kind), UpperBound: durable.GroupKey(durable.MetaGroupID, kind+1)})
		t.must(err)
		for ok := it.First(); ok; ok = it.Next() {
			t.must(b.Set(it.Key(), it.Value(), nil))
		}
		t.must(it.Close())
	}
	m.Snapshot.Data = append([]byte(nil), b.Repr()...)
	t.must(b.Close())
	nd.send([]*raftpb.Message{m})
	t.must(nd.group.ReportSnapshot(m.GetTo(), true))
}

func (nd *metaNode) install(i *raftgroup.Install) {
	t := nd.net
	b, rows := nd.db.NewBatch(), nd.db.NewBatch()
	t.must(b.DeleteRange(durable.GroupKey(durable.MetaGroupID, 0), durable.GroupKey(durable.MetaGroupID+1, 0), nil))
	t.must(rows.SetRepr(i.Snapshot.GetData()))
	t.must(b.Apply(rows, nil))
	for _, r := range i.Rows {
		t.must(b.Set(r.Key, r.Value, nil))
	}
	t.must(b.Commit(pebble.NoSync))
	t.must(errors.Join(b.Close(), rows.Close()))
	t.must(nd.group.Installed(nd.svc.Restored))
	nd.restored++
}

func (nd *metaNode) send(msgs []*raftpb.Message) {
	for _, m := range msgs {
		nd.net.msgs = append(nd.net.msgs, proto.CloneOf(m))
	}
}

func (n *metaGroup) tick() {
	for _, nd := range n.nodes {
		if !nd.down {
			n.must(nd.group.Tick())
			nd.member.Tick()
		}
	}
	n.run()
}

// serving returns the node whose S serves, nil if none does.
func (n *metaGroup) serving() *metaNode {
	var found *metaNode
	for _, nd := range n.nodes {
		if !nd.down && nd.svc.Stats().Phase == "serving" {
			if found != nil {
				n.t.Fatalf("S serves on node %d and on node %d", found.id, nd.id)
			}
			found = nd
		}
	}
	return found
}

// A proposal of S that raft drops ends S in this term. The node then gives up
// leadership, too: as long as it leads nobody else can, and it can begin a new
// reign only in a new term, for a term is S's epoch. So S serves again, whoever
// is elected, and what it said in the term before is over.
func TestSequencerServesAgainAfterADroppedProposal(t *testing.T) {
	for _, tc := range []struct {
		name   string
		voters int
		// drop makes raft drop the next proposal of the first node; mend ends that.
		drop, mend func(n *metaGroup)
		// elect lets time pass.
		elect func(n *metaGroup)
		first bool // the first node must lead again
	}{
		{
			name: "one voter", voters: 1,
			drop:  func(n *metaGroup) { n.nodes[0].refuse = true },
			mend:  func(n *metaGroup) { n.nodes[0].refuse = false },
			elect: func(*metaGroup) {}, // nobody to wait for
			first: true,
		}, {
			name: "three voters, the heir is away, the same node is elected", voters: 3,
			drop:  transferToDeadHeir,
			mend:  func(*metaGroup) {},
			elect: func(n *metaGroup) { n.campaign(1) },
			first: true,
		}, {
			name: "three voters, the heir is away, election timeouts", voters: 3,
			drop: transferToDeadHeir,
			mend: func(*metaGroup) {},
			elect: func(n *metaGroup) {
				for range 1000 {
					if n.tick(); n.serving() != nil {
						return
					}
				}
			},
		}, {
			name: "three voters, one proposal is dropped, another node is elected", voters: 3,
			drop:  func(n *metaGroup) { n.nodes[0].refuse = true },
			mend:  func(n *metaGroup) { n.nodes[0].refuse = false },
			elect: func(n *metaGroup) { n.campaign(3) },
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := newMetaGroup(t, tc.voters)
			first := n.nodes[0]
			epoch := first.svc.Stats().Epoch
			tc.drop(n)
			var lost error
			answered := false
			n.c.Split(0, []byte("m"), func(_ *placementpb.SplitResult, err error) { answered, lost = true, err })
			n.nodes[0].member.Drive()
			tc.mend(n)
			if st := first.svc.Stats(); st.Phase != "idle" {
				t.Fatalf("S goes on after a dropped proposal: %+v", st)
			}
			n.run()
			if tc.voters > 1 {
				if st := first.svc.Stats(); st.Phase != "idle" || first.group.IsLeader() {
					t.Fatalf("before an election: S is %+v, %v", st, first.group.Status())
				}
			}
			tc.elect(n)
			s := n.serving()
			if s == nil {
				t.Fatalf("S does not serve: %+v, %v", first.svc.Stats(), first.group.Status())
			}
			if tc.first && s != first {
				t.Fatalf("node %d leads", s.id)
			}
			if st := s.svc.Stats(); st.Epoch <= epoch || st.Epoch != s.group.Term() {
				t.Errorf("epoch %d in term %d, the last was %d", st.Epoch, s.group.Term(), epoch)
			}
			if !answered || !errors.Is(lost, client.ErrSessionOver) {
				t.Errorf("the split that was dropped: answered %v, %v", answered, lost)
			}
			if last := n.epochs[len(n.epochs)-1]; last != s.svc.Stats().Epoch {
				t.Errorf("sessions of the epochs %v, S is %d", n.epochs, s.svc.Stats().Epoch)
			}
			var compacted *placementpb.CompactResult
			n.c.Compact(&placementpb.CompactRequest{Revision: 1}, func(r *placementpb.CompactResult, err error) { compacted = r })
			n.run()
			if compacted == nil || compacted.Refused {
				t.Errorf("a proposal of the new reign: %v", compacted)
			}
		})
	}
}

// transferToDeadHeir makes the first node hand leadership to one that is away:
// raft drops proposals meanwhile.
func transferToDeadHeir(n *metaGroup) {
	n.nodes[1].down = true
	n.must(n.nodes[0].group.TransferLeader(2))
	n.run()
}

// campaign lets a node be elected: the others have not heard of a leader for
// long.
func (n *metaGroup) campaign(id int) {
	for _, nd := range n.nodes {
		if !nd.down && !nd.group.IsLeader() {
			n.must(nd.group.ForgetLeader())
		}
	}
	n.must(n.nodes[id-1].group.Campaign())
	n.run()
}

// A node that was away while the log of the meta group was cut gets its state by a
// snapshot. When it leads, S judges on all that was committed meanwhile.
func TestSequencerOfARestoredReplica(t *testing.T) {
	n := newMetaGroup(t, 3)
	away := n.nodes[2]
	away.down = true
	n.c.Split(0, []byte("m"), func(*placementpb.SplitResult, error) {}) // activates the range
	n.run()
	for range 100 { // entries for more than one cut
		n.nodes[0].svc.HandOver(func() {})
		n.run()
		n.nodes[0].svc.Resume()
		n.run()
	}
	away.down = false
	for range 20 {
		n.tick()
	}
	if away.restored == 0 {
		t.Fatalf("no snapshot: %v", away.group.Status())
	}
	want, err := meta.Load(n.nodes[0].db)
	n.must(err)
	got, err := meta.Load(away.db)
	n.must(err)
	if got.Len() != want.Len() || got.Bound != want.Bound || got.ClusterID != want.ClusterID || got.Compacted != want.Compacted {
		t.Errorf("restored: %d ranges, bound %d, compacted %d; the others have %d, %d, %d",
			got.Len(), got.Bound, got.Compacted, want.Len(), want.Bound, want.Compacted)
	}
	n.campaign(3)
	if s := n.serving(); s != away {
		t.Fatalf("the node does not serve: %+v, %v", away.svc.Stats(), away.group.Status())
	}
	// It knows that the range is active: to activate it again would be a fault.
	n.c.Split(0, []byte("m"), func(*placementpb.SplitResult, error) {})
	n.run()
	var compacted *placementpb.CompactResult
	n.c.Compact(&placementpb.CompactRequest{Revision: 1}, func(r *placementpb.CompactResult, _ error) { compacted = r })
	n.run()
	if compacted == nil || compacted.Refused {
		t.Errorf("a proposal of the new reign: %v", compacted)
	}
}

// S goes to another node without a gap in the revisions, and stays if nobody can take it.
func TestSequencerMovesToAnotherNode(t *testing.T) {
	n := newMetaGroup(t, 3)
	move := func(to uint64, ticks int) (got []error) {
		n.serving().svc.Transfer(to, func(err error) { got = append(got, err) })
		n.run()
		for range ticks {
			n.tick()
		}
		return got
	}
	epoch, next := n.nodes[0].svc.Stats().Epoch, n.nodes[0].svc.Stats().Revision
	if got := move(2, 0); len(got) != 1 || got[0] != nil || n.serving() != n.nodes[1] {
		t.Fatalf("to the second: %v, %v", got, n.nodes[1].group.Status())
	}
	if st := n.nodes[1].svc.Stats(); st.Epoch <= epoch || st.Revision != next {
		t.Errorf("epoch %d after %d, revision %d after %d", st.Epoch, epoch, st.Revision, next)
	}
	n.nodes[0].svc.Transfer(3, func(err error) {
		if err != nil {
			t.Errorf("where S is not: %v", err)
		}
	})
	if got := move(0, 0); len(got) != 1 || got[0] != nil || n.serving() == n.nodes[1] || n.serving() == nil {
		t.Fatalf("to any: %v", got)
	}
	from := n.serving()
	heir := n.nodes[2]
	if heir == from {
		heir = n.nodes[0]
	}

	// The heir dies when S has stopped for it: its candidacy reaches nobody.
	var got []error
	from.svc.Transfer(heir.id, func(err error) { got = append(got, err) })
	from.flush()
	heir.down = true
	n.run()
	if from.svc.Stats().Phase != "handed over" {
		t.Fatalf("%+v", from.svc.Stats())
	}
	for range 10 {
		n.tick()
	}
	if len(got) != 1 || !errors.Is(got[0], placement.ErrStays) || n.serving() != from {
		t.Errorf("to a dead one: %v, %+v", got, from.svc.Stats())
	}
	// One that is known to be away is not even waited for: S serves.
	from.svc.Transfer(heir.id, func(err error) { got = append(got, err) })
	n.run()
	if n.serving() != from {
		t.Errorf("S does not serve: %+v", from.svc.Stats())
	}
}

// S stops before a vote for another leaves its node, also if the node's worker has no turn for
// anything else (R1).
func TestSequencerStopsBeforeAVote(t *testing.T) {
	n := newMetaGroup(t, 3)
	s := n.serving()
	later := s.group.Term() + 1
	if err := s.group.Step(&raftpb.Message{
		Type: raftpb.MsgHeartbeatResp.Enum(), From: new(uint64(2)), To: &s.id, Term: &later}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.group.Ready(s.db.NewBatch()); err != nil {
		t.Fatal(err)
	}
	if s.group.Term() != later || s.svc.Stats().Phase != "serving" {
		t.Fatalf("term %d, S %+v", s.group.Term(), s.svc.Stats())
	}
	s.member.Follow()
	if got := s.svc.Stats().Phase; got != "idle" {
		t.Errorf("in a later term S is %s", got)
	}
}

// A node stops while S is about to go to another one, and that takes too long: S stays
// stopped then, and the node hears that the revisions have no gap.
func TestHandOverAfterADepartureThatTookTooLong(t *testing.T) {
	n := newMetaGroup(t, 3)
	from := n.nodes[0]
	for range 5 { // Raft looks whether the others are there later than the transfer is given up
		n.tick()
	}
	var departed error
	from.svc.Transfer(0, func(err error) { departed = err })
	from.flush()
	n.nodes[1].down, n.nodes[2].down = true, true
	for range 10 {
		n.tick()
	}
	if !errors.Is(departed, placement.ErrStays) || from.svc.Stats().Phase != "handing over" {
		t.Fatalf("%v, %+v", departed, from.svc.Stats())
	}
	handedOver := false
	from.svc.HandOver(func() { handedOver = true })
	n.nodes[1].down, n.nodes[2].down = false, false
	for range 3 {
		n.tick()
	}
	if !handedOver || !from.group.IsLeader() || from.svc.Stats().Phase != "handed over" {
		t.Errorf("handed over: %t, %+v", handedOver, from.svc.Stats())
	}
}
