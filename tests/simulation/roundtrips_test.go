package simulation

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// roundTrip is twice the link delay of the worlds in this file. Work and fsyncs take no time
// there, so a call's latency is a whole number of link delays.
const roundTrip = 10 * time.Millisecond

// budgetRanges is the number of ranges. Range i holds the keys that start with the letter i.
const budgetRanges = 8

// viaProxy is the client of a layout that uses a standalone proxy.
const viaProxy = -1

// layout places the sequencer, the range leaders and the client, by node index.
type layout struct {
	nodes, replicas int
	sequencer       int
	// leaders lead the ranges in turn.
	leaders []int
	client  int
}

// budget is the latency of each kind of call, in round trips.
type budget struct {
	put, get, failedCompare float64
	// txn2 and txn8 write to two and to eight ranges.
	txn2, txn8 float64
	// leasedPut is the first put of a lease in a range.
	grant, leasedPut, revoke float64
	// hotKey is the time for 24 concurrent puts to one key.
	hotKey float64
}

// TestRoundTripBudget: each call takes exactly its budget. etcd takes one round trip on its
// leader and two on a follower, for each of these calls.
func TestRoundTripBudget(t *testing.T) {
	for _, tc := range []struct {
		name string
		layout
		want budget
	}{
		{"3 nodes, gathered, on the sequencer", layout{3, 3, 0, []int{0}, 0}, budget{1, 1, 1, 1, 1, 1, 2, 2, 1}},
		{"3 nodes, gathered, on a follower", layout{3, 3, 0, []int{0}, 1}, budget{2, 1, 2, 2, 2, 2, 3, 3, 2}},
		{"5 nodes, gathered, on the sequencer", layout{5, 5, 0, []int{0}, 0}, budget{1, 1, 1, 1, 1, 1, 2, 2, 1}},
		{"5 nodes, gathered, on a follower", layout{5, 5, 0, []int{0}, 1}, budget{2, 1, 2, 2, 2, 2, 3, 3, 2}},
		{"3 nodes, spread, on the leader", layout{3, 3, 0, []int{1, 2, 0}, 1}, budget{2, 1, 1, 3, 3, 2, 3, 4, 2}},
		{"5 nodes, spread, on a follower", layout{5, 5, 0, []int{1, 2, 3}, 4}, budget{3, 1, 2, 3, 3, 2, 4, 4, 3}},
		{"5 nodes, gathered, on a proxy", layout{5, 3, 0, []int{0}, viaProxy}, budget{3, 2, 2, 2, 2, 2, 3, 3, 3}},
		{"5 nodes, spread, on a proxy", layout{5, 3, 3, []int{0, 1, 2}, viaProxy}, budget{3, 2, 2, 3, 3, 2, 4, 7, 3}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if got := newMeter(t, tc.layout).measure(); got != tc.want {
				t.Errorf("round trips:\n got %+v\nwant %+v", got, tc.want)
			}
		})
	}
}

// meter times the calls of one client.
type meter struct {
	t    *testing.T
	w    *world
	node *simNode
}

func newMeter(t *testing.T, l layout) *meter {
	opt := Options{Seed: 1, Nodes: l.nodes, Replicas: l.replicas, Shards: 1, IdleTicks: 10_000}
	for i := 1; i < budgetRanges; i++ {
		opt.Boundaries = append(opt.Boundaries, []byte(keyIn(i, "")))
	}
	w := quiet(t, opt)
	w.net.opt.MinDelay, w.net.opt.MaxDelay = roundTrip/2, roundTrip/2
	w.awaitVersion(t)
	w.placeSequencer(t, w.nodes[l.sequencer])
	for i := range budgetRanges {
		w.put(t, w.nodes[0], keyIn(i, "key"))
		w.placeLeader(t, uint64(i+1), w.nodes[l.leaders[i%len(l.leaders)]])
	}
	if l.client == viaProxy {
		return &meter{t: t, w: w, node: w.awaitProxy(t)}
	}
	return &meter{t: t, w: w, node: w.nodes[l.client]}
}

func keyIn(rangeIndex int, name string) string { return string(rune('a'+rangeIndex)) + name }

// awaitVersion waits until every node knows that the cluster is at the newest version.
func (w *world) awaitVersion(t *testing.T) {
	t.Helper()
	for _, n := range w.nodes {
		n.register()
	}
	for _, n := range w.nodes {
		w.until(t, time.Minute, "the newest cluster version", func() bool { return n.core.Version.Current() == placementpb.MaxVersion })
	}
}

func (w *world) placeSequencer(t *testing.T, to *simNode) {
	t.Helper()
	w.until(t, time.Minute, "a sequencer", func() bool { return w.sequencer() != nil })
	if from := w.sequencer(); from != to {
		from.core.Placement.Transfer(to.id(), func(error) {})
	}
	w.until(t, time.Minute, "the sequencer's move", func() bool { return w.sequencer() == to })
}

func (w *world) placeLeader(t *testing.T, rangeID uint64, to *simNode) {
	t.Helper()
	if from := w.leads(rangeID); from != to {
		from.core.Ranges.Leaders.Transfer(rangeID, to.id(), func(error) {})
	}
	w.until(t, time.Minute, "the leader's move", func() bool { return w.leads(rangeID) == to })
}

func (m *meter) measure() (b budget) {
	var lease int64
	// The first pass finds the leaders and marks the fast ranges.
	for range 2 {
		lease++
		b = budget{
			txn8:          m.requests(putTxn(8)),
			txn2:          m.requests(putTxn(2)),
			put:           m.requests(putOf(keyIn(0, "key"), 0)),
			get:           m.requests(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte(keyIn(0, "key"))}}),
			failedCompare: m.requests(failingCompare(keyIn(0, "key"))),
			grant: m.time(func(done func(error)) {
				m.node.front().Client.GrantLease("", 0, lease, 3600, func(_ *placementpb.LeaseAnswer, err error) { done(err) })
			}),
			leasedPut: m.requests(putOf(keyIn(0, "leased"), lease)),
			revoke:    m.time(func(done func(error)) { m.node.front().Router.StartRevoke(0, lease, inline, done) }),
			hotKey:    m.requests(slices.Repeat([]*mvcc.Request{putOf(keyIn(0, "hot"), 0)}, 24)...),
		}
	}
	return b
}

func inline(f func()) { f() }

// requests starts requests together, and times them until the last is answered.
func (m *meter) requests(all ...*mvcc.Request) float64 {
	return m.time(func(done func(error)) {
		left := len(all)
		for _, req := range all {
			m.node.front().Router.Start(req, inline, func(_ *mvcc.Result, err error) {
				if left--; left == 0 || err != nil {
					done(err)
				}
			})
		}
	})
}

// time returns the round trips of a call on an idle cluster. Remote reads block their caller and
// take no simulated time, so they are counted instead. Servers read from different ranges in
// parallel, so only the range with the most reads counts.
func (m *meter) time(call func(done func(error))) float64 {
	m.t.Helper()
	m.w.pass(m.t, 5*roundTrip)
	m.w.blockingReads = map[uint64]int{}
	began, ended := m.w.time.now, time.Duration(-1)
	call(func(err error) {
		must(m.t, err)
		ended = m.w.time.now
	})
	m.w.until(m.t, time.Minute, "an answer", func() bool { return ended >= 0 })
	reads := 0
	for _, n := range m.w.blockingReads {
		reads = max(reads, n)
	}
	return float64(ended-began)/float64(roundTrip) + float64(reads)
}

func putOf(key string, lease int64) *mvcc.Request {
	return &mvcc.Request{Put: &pb.PutRequest{Key: []byte(key), Value: []byte("v"), Lease: lease}}
}

func putOp(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: putOf(key, 0).Put}}
}

// putTxn puts one key in each of the first ranges.
func putTxn(ranges int) *mvcc.Request {
	txn := &pb.TxnRequest{}
	for i := range ranges {
		txn.Success = append(txn.Success, putOp(keyIn(i, "txn")))
	}
	return &mvcc.Request{Txn: txn}
}

// failingCompare is Kubernetes' guarded update with a stale revision.
func failingCompare(key string) *mvcc.Request {
	return &mvcc.Request{Txn: &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte(key), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: 1}}},
		Success: []*pb.RequestOp{putOp(key)},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key)}}}},
	}}
}
