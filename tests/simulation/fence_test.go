package simulation

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/replica"
)

// start begins a request. The result returns its revision, or 0 until it is answered.
func (w *world) start(t *testing.T, at *simNode, req *mvcc.Request) (revision func() int64) {
	var rev int64
	at.core.Router.Start(req, inline, func(res *mvcc.Result, err error) {
		if err != nil {
			t.Errorf("%v: %v", req, err)
			return
		}
		rev = res.Response().GetHeader().Revision
	})
	return func() int64 { return rev }
}

// deposeUnaware has a majority elect another sequencer while the old one, and the nodes that stay
// with it, hear nothing of it. The Raft groups of ranges are not disturbed.
func (w *world) deposeUnaware(t *testing.T, old *simNode, stay ...*simNode) (heal func()) {
	t.Helper()
	w.pass(t, 5*roundTrip) // all meta logs are equal, and all marks committed
	minority := append(stay, old)
	apart := func(a, b int) bool {
		return slices.Contains(minority, w.nodes[a]) != slices.Contains(minority, w.nodes[b])
	}
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		if apart(from, to) {
			msg = &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == durable.MetaGroupID })}
		}
		deliver(from, to, msg)
	}
	var silent []*stream
	for b, n := range w.nodes {
		for a := range b {
			if apart(a, b) {
				silent = append(silent, w.stream(a, b))
				w.stream(a, b).up = false
			}
		}
		for _, gone := range minority {
			if !slices.Contains(minority, n) {
				n.core.Store.Post(durable.MetaGroupID, replica.NodeGone{NodeID: gone.id()})
			}
		}
	}
	w.until(t, time.Second/2, "another meta leader", func() bool {
		return slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n != old && n.core.Meta.Leader() == n.id() })
	})
	w.pass(t, 5*roundTrip)
	if !serves(old) {
		t.Fatal("the old sequencer knows that it is deposed")
	}
	return func() {
		w.net.deliver = deliver
		for _, s := range silent {
			s.up = true
			s.breakWithin(deathNoticed)
		}
	}
}

// TestDeposedSequencerKeepsGranting: while a deposed sequencer can still commit writes to a fast
// range, its successor shows nobody a higher revision, by whatever kind of answer (R13).
func TestDeposedSequencerKeepsGranting(t *testing.T) {
	twoRanges := &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{putOp(keyIn(1, "x")), putOp(keyIn(2, "x"))}}}
	for name, req := range map[string]*mvcc.Request{
		"grant":       putOf(keyIn(1, "x"), 0),
		"query":       {Range: &pb.RangeRequest{Key: []byte(keyIn(1, "x"))}},
		"transaction": twoRanges,
		"cut":         nil,
	} {
		for _, plant := range []Plant{NoPlant, FenceReportedEarly} {
			t.Run(name+"/"+plant.String(), func(t *testing.T) {
				t.Parallel()
				w := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0, 1, 1}}).w
				old, other := w.nodes[0], w.nodes[1]
				w.put(t, old, keyIn(0, "marks the range"))
				if w.opt.Plant = plant; plant != NoPlant {
					w.auditor = nil // It would end the run before a client sees the harm.
				}
				heal := w.deposeUnaware(t, old)

				shown := other.core.Router.LocalRevision
				if req != nil {
					shown = w.start(t, other, req)
				}
				w.pass(t, 10*roundTrip)
				before, late := shown(), w.start(t, old, putOf(keyIn(0, "late"), 0))
				w.pass(t, 2*roundTrip)
				if late() == 0 {
					t.Fatal("the old sequencer has stopped granting")
				}
				if misordered := late() <= before; misordered != (plant != NoPlant) {
					t.Errorf("a client saw revision %d, and a later write got %d", before, late())
				}

				heal()
				w.until(t, 10*time.Second, "an answer of the new sequencer", func() bool { return shown() > late() })
			})
		}
	}
}

// TestFenceEndsWithoutTheOldSequencer: elections in the fast ranges lift the fence.
func TestFenceEndsWithoutTheOldSequencer(t *testing.T) {
	w := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}}).w
	for i := range budgetRanges {
		w.put(t, w.nodes[0], keyIn(i, "key"))
	}
	w.pass(t, 5*roundTrip)
	must(t, w.nodes[0].crashFor(time.Hour, deathNoticed))
	w.pass(t, deathNoticed)
	written := w.start(t, w.nodes[1], putOf(keyIn(0, "key"), 0))
	w.until(t, time.Second, "a write", func() bool { return written() > 0 })
	if w.stats.Fenced == 0 {
		t.Error("the new sequencer had no fence")
	}
}

// TestRequesterCollectsTheQuorum: a node accepts a sequencer's answer only after a majority has
// vouched for that sequencer since the request arrived (R1).
func TestRequesterCollectsTheQuorum(t *testing.T) {
	for _, plant := range []Plant{NoPlant, WitnessIgnoresTerm, OldProbeCounted} {
		t.Run(plant.String(), func(t *testing.T) {
			t.Parallel()
			w := newMeter(t, layout{nodes: 5, replicas: 5, leaders: []int{1}}).w
			old, reader := w.nodes[0], w.nodes[4]
			for range 2 { // the first answer invites probes
				w.ask(t, reader, &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("a")}})
			}
			heal := w.deposeUnaware(t, old, reader)
			w.put(t, w.nodes[1], "after")
			for _, n := range w.nodes[1:4] { // probes reach those who have voted for another
				w.stream(reader.index, n.index).up = !serves(n)
			}
			w.opt.Plant = plant
			found := w.read(t, reader, "after")
			w.pass(t, 5*roundTrip)
			w.opt.Plant = NoPlant
			heal()
			w.until(t, 10*time.Second, "an answer", func() bool { return found() >= 0 })
			if stale := found() == 0; stale != (plant != NoPlant) {
				t.Errorf("the read found %d keys", found())
			}
		})
	}
}

// TestSequencerConfirmsForANodeWithoutWitnesses: a node that reaches only the sequencer waits
// for its next tick, not for ever.
func TestSequencerConfirmsForANodeWithoutWitnesses(t *testing.T) {
	m := newMeter(t, layout{nodes: 5, replicas: 5, leaders: []int{0}, client: 4})
	get := &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("a")}}
	m.requests(get)
	for other := 1; other < 4; other++ {
		m.w.stream(other, 4).up = false
	}
	if trips := m.requests(get); trips <= 1 || trips > float64(tickInterval/roundTrip)+2 {
		t.Errorf("a get takes %v round trips", trips)
	}
}

// TestCrossingTransactionsDoNotDeadlock: two transactions each get one of two latches first (R7).
func TestCrossingTransactionsDoNotDeadlock(t *testing.T) {
	for _, plant := range []Plant{NoPlant, UnorderedLatchWaits} {
		w := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{1, 2}}).w
		w.opt.Plant = plant
		first, second := w.start(t, w.nodes[1], putTxn(2)), w.start(t, w.nodes[2], putTxn(2))
		took := w.until(t, time.Minute, "both answers", func() bool { return first() > 0 && second() > 0 })
		if deadlocked := took > 20*roundTrip; deadlocked != (plant != NoPlant) {
			t.Errorf("%v: the transactions took %v", plant, took)
		}
	}
}

// TestLaggingRangeIsNotFast: a range that cannot commit without the sequencer's node does not make
// the other ranges wait at a failover.
func TestLaggingRangeIsNotFast(t *testing.T) {
	t.Run("puts", func(t *testing.T) { failOverWithALaggingRange(t, putOf(keyIn(0, "key"), 0)) })
	t.Run("transactions", func(t *testing.T) { failOverWithALaggingRange(t, putTxn(2)) })
}

func failOverWithALaggingRange(t *testing.T, load *mvcc.Request) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0, 1}})
	w, lagging := m.w, putOf(keyIn(0, "key"), 0)
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		if to == 2 { // it gets nothing of the first range
			msg = &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == 1 })}
		}
		deliver(from, to, msg)
	}
	if m.requests(lagging); m.requests(lagging) != 1 {
		t.Fatal("the range is not fast at first")
	}
	for range 300 {
		w.ask(t, w.nodes[0], load)
	}
	must(t, w.nodes[0].crashFor(time.Hour, deathNoticed))
	w.pass(t, deathNoticed)
	written := w.start(t, w.nodes[1], putOf(keyIn(1, "key"), 0))
	w.until(t, time.Second, "a write to another range", func() bool { return written() > 0 })
}

// TestLeaderOutlastsALongFence: a leader that the fence waits for keeps its place, and so would
// finish a snapshot that takes longer than an election timeout.
func TestLeaderOutlastsALongFence(t *testing.T) {
	w := newMeter(t, layout{nodes: 5, replicas: 5, leaders: []int{0}}).w
	w.put(t, w.nodes[0], keyIn(0, "marks the range"))
	w.pass(t, 5*roundTrip)
	deliver, terms := w.net.deliver, map[uint64]bool{}
	w.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool {
			slow := m.group == 1 && m.GetType() == raftpb.MsgApp && to != from%4+1 // one follower keeps up
			if slow {
				terms[m.GetTerm()] = true
			}
			return slow
		})})
	}
	must(t, w.nodes[0].crashFor(time.Hour, deathNoticed))
	w.pass(t, 3*time.Second)
	clear(terms)
	w.pass(t, 5*time.Second)
	if w.sequencer() != nil || len(terms) != 1 {
		t.Errorf("a sequencer serves: %v; the range had the terms %v", w.sequencer() != nil, terms)
	}
	w.net.deliver = deliver
	w.until(t, 5*time.Second, "a sequencer", func() bool { return w.sequencer() != nil })
}
