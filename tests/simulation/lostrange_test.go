package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// loseRange takes the quorum from one range of a meter's world. A write has its revision by then, so
// that no replica can serve a current read either.
func (w *world) loseRange(t *testing.T, rangeID uint64) (heal func()) {
	t.Helper()
	leader := w.leads(rangeID)
	heal = w.dropRaft(func(group uint64, _, _ int) bool { return group == rangeID })
	leader.request(putOf(keyIn(int(rangeID)-1, "lost"), 0))
	w.pass(t, 3*roundTrip)
	return heal
}

// keepTrying sends a request again whenever it has failed or reached its deadline, until it succeeds.
func (n *simNode) keepTrying(req *mvcc.Request, deadline time.Duration) (succeeded *bool) {
	succeeded = new(bool)
	var try func()
	try = func() {
		p := n.request(req)
		n.after(deadline, func() {
			if p.cancel(); p.ended && p.err == nil {
				*succeeded = true
			} else {
				try()
			}
		})
	}
	try()
	return succeeded
}

// TestLostRangeHoldsNoLatchesElsewhere: keys of a healthy range stay writable while transactions and
// deletes that also touch a lost range are retried. These succeed when the range returns.
func TestLostRangeHoldsNoLatchesElsewhere(t *testing.T) {
	for name, l := range map[string]layout{
		"on the leaders' node": {nodes: 3, replicas: 3, leaders: []int{0}, client: 0},
		"delegated":            {nodes: 3, replicas: 3, leaders: []int{0}, client: 1},
		"spread, on a proxy":   {nodes: 3, replicas: 3, leaders: []int{0, 1}, client: viaProxy},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMeter(t, l)
			w, n := m.w, m.node
			m.requests(putTxn(2))
			heal := w.loseRange(t, 2)
			wide := &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("c")}}
			var all []*bool
			for i := range 4 {
				deadline := 100 * time.Millisecond << (2 * i)
				all = append(all, n.keepTrying(putTxn(2), deadline), n.keepTrying(wide, deadline))
			}
			patient := n.request(putTxn(2))
			w.succeeds(t, w.nodes[0], fewTimeouts, putOf(keyIn(0, "txn"), 0))
			w.pass(t, fewTimeouts)
			for range 30 {
				w.succeeds(t, w.nodes[0], 3*roundTrip, putOf(keyIn(0, "txn"), 0))
				w.pass(t, 370*time.Millisecond)
			}
			heal()
			w.until(t, 3*fewTimeouts, "the transaction without a deadline", func() bool { return patient.ended })
			must(t, patient.err)
			w.until(t, time.Minute, "the others", func() bool { return *all[len(all)-1] && *all[len(all)-2] })
		})
	}
}

// TestQueuedTransactionsSkipASilentRange: transactions that queue for a healthy key when another range
// falls silent do not each hold that key while they find this out.
func TestQueuedTransactionsSkipASilentRange(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0, 1}, client: 0})
	w := m.w
	m.requests(putTxn(2))
	m.requests(putTxn(2), putTxn(2)) // after a conflict, transactions latch in key order
	w.loseRange(t, 2)
	w.stream(0, 1).up = false
	for range 100 {
		m.node.request(putTxn(2))
	}
	w.pass(t, electionTimeout/2)
	w.succeeds(t, m.node, 2*electionTimeout, putOf(keyIn(0, "txn"), 0))
}

// TestSplitOfALostRangeHoldsNothing: the sequencer has decided a split that the range cannot apply, so
// the directory names a range of which no node has a replica (R11).
func TestSplitOfALostRangeHoldsNothing(t *testing.T) {
	for name, client := range map[string]int{"member": 0, "member without a replica": 4, "proxy": viaProxy} {
		t.Run(name, func(t *testing.T) {
			m := newMeter(t, layout{nodes: 5, replicas: 3, leaders: []int{0}, client: client})
			w, key := m.w, keyIn(1, "txn")
			m.requests(putTxn(2))
			w.pass(t, 3*roundTrip)
			heal := w.dropRaft(func(group uint64, _, _ int) bool { return group == 2 })
			startSplit(w.nodes[0].core.Router, w.nodes[0].core.Client, []byte(key), func(*placementpb.SplitResult, error) {})
			w.until(t, fewTimeouts, "the new range", func() bool { return m.node.front().Router.Directory().Lookup([]byte(key)).RangeId != 2 })
			var all []*pendingRequest
			messagesWith := func(more int) int {
				for range more {
					all = append(all, m.node.request(putTxn(2)), m.node.request(putOf(key, 0)), m.node.request(getOf(key)))
				}
				w.pass(t, fewTimeouts)
				before := w.stats.Spoken
				w.pass(t, 2*time.Second)
				return w.stats.Spoken - before
			}
			if few, many := messagesWith(1), messagesWith(50); many > few*3/2 {
				t.Errorf("%d messages with three requests waiting, and %d with %d", few, many, len(all))
			}
			w.succeeds(t, w.nodes[0], 3*roundTrip, putOf(keyIn(0, "txn"), 0))
			heal()
			for _, p := range all {
				w.until(t, 3*fewTimeouts, "an answer", func() bool { return p.ended })
				must(t, p.err)
			}
		})
	}
}

// TestLostRangeHoldsNoWriteMemory: large puts for a lost range are bounded by themselves.
func TestLostRangeHoldsNoWriteMemory(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: 0})
	w, value := m.w, bytes.Repeat([]byte{'v'}, 1<<20)
	for id := uint64(2); id <= budgetRanges; id++ {
		w.loseRange(t, id)
		m.node.request(putOf(keyIn(int(id)-1, "first"), 0))
	}
	w.pass(t, fewTimeouts)
	var all []*pendingRequest
	for i := range 700 {
		all = append(all, m.node.request(&mvcc.Request{Put: &pb.PutRequest{Key: []byte(keyIn(1+i%(budgetRanges-1), fmt.Sprint(i))), Value: value}}))
	}
	w.succeeds(t, m.node, 3*roundTrip, &mvcc.Request{Put: &pb.PutRequest{Key: []byte("a"), Value: value}})
	waiting := 0
	for _, p := range all {
		if !p.ended {
			waiting++
		} else if !errors.Is(p.err, router.ErrTooManyRequests) {
			t.Fatalf("a put for a lost range ended with %v", p.err)
		}
	}
	if waiting == 0 || waiting > 256 {
		t.Errorf("%d puts of 1 MiB wait", waiting)
	}
}

// TestLostRangeCostsNoMessagesPerRequest: only one probe asks the replicas, however many requests wait.
func TestLostRangeCostsNoMessagesPerRequest(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: viaProxy})
	w := m.w
	heal := w.loseRange(t, 2)
	var all []*pendingRequest
	for range 200 {
		all = append(all, m.node.request(putOf("b", 0)), m.node.request(getOf("b")))
	}
	// Most of the gets stay delegated until the outage is found, and then ask each replica once.
	w.pass(t, fewTimeouts+electionTicks*tickInterval)
	before := w.stats.Spoken
	w.pass(t, 2*time.Second)
	if n := w.stats.Spoken - before; n > len(all) {
		t.Errorf("%d messages in two seconds, with %d requests waiting", n, len(all))
	}
	heal()
	for _, p := range all {
		w.until(t, 2*fewTimeouts, "an answer", func() bool { return p.ended })
	}
	must(t, all[len(all)-1].err)
}

// TestLostRangeServesWhatItsReplicasHave: reads that need no quorum do not wait with the others.
func TestLostRangeServesWhatItsReplicasHave(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: 1})
	w := m.w
	old, stale := getOf("b"), getOf("b")
	old.Range.Revision, stale.Range.Serializable = w.succeeds(t, m.node, time.Second, putOf("b", 0)).Put.Header.Revision, true
	w.loseRange(t, 2)
	m.node.request(getOf("b"))
	m.node.request(putOf("b", 0))
	w.pass(t, fewTimeouts)
	m.requests(putOf("a", 0))
	for _, req := range []*mvcc.Request{old, stale} {
		if res := w.succeeds(t, m.node, 3*roundTrip, req); len(res.Range.Kvs) != 1 {
			t.Errorf("%v: %v", req, res.Range)
		}
	}
}

// watchProbe is a stream with one watcher.
type watchProbe struct {
	t    *testing.T
	conn *watch.Client
	// lastEvent and promised are the revisions of the newest event and progress response.
	lastEvent, promised int64
	answers             int
}

func (n *simNode) watchKeys(t *testing.T, start, end string, from int64) *watchProbe {
	p := &watchProbe{t: t, conn: n.front().Watch.Open()}
	p.conn.Create(watch.CreateRequest{Start: []byte(start), End: []byte(end), StartRevision: from, Current: n.front().Router.LocalRevision(), Compacted: -1}, watch.AdmitAll)
	return p
}

func (p *watchProbe) poll() *watchProbe {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	out, _ := p.conn.Next(ctx)
	messages, err := history.Messages(nil, out...)
	must(p.t, err)
	for _, resp := range messages {
		if n := len(resp.Events); n > 0 {
			p.lastEvent = resp.Events[n-1].Kv.ModRevision
		} else if !resp.Created {
			p.promised = resp.Header.Revision
			p.answers++
		}
	}
	return p
}

// TestCatchUpIsNotSharedWithALostRange: a watcher whose history no replica has holds up no other.
func TestCatchUpIsNotSharedWithALostRange(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: viaProxy})
	w := m.w
	heal := w.loseRange(t, 2)
	rev := w.succeeds(t, m.node, time.Second, putOf("a", 0)).Put.Header.Revision
	w.pass(t, time.Second)
	lost := m.node.watchKeys(t, "b", "c", 2)
	for i := range 100 {
		m.node.watchKeys(t, keyIn(1, fmt.Sprint(i)), "", 2)
	}
	healthy := m.node.watchKeys(t, "a", "", 2)
	w.until(t, time.Second, "the healthy range's history", func() bool { return healthy.poll().lastEvent == rev })
	w.pass(t, 5*time.Second)
	heal()
	w.until(t, 3*fewTimeouts, "the other range's history", func() bool { return lost.poll().lastEvent > 0 })
}

// delayRaft has a node get all Raft messages late.
func (w *world) delayRaft(n *simNode, by time.Duration) {
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		if to == n.index {
			w.time.after(by, func() { deliver(from, to, msg) })
		} else {
			deliver(from, to, msg)
		}
	}
}

// TestLateNodeCoordinatesOnABusyRange: its replica is behind every latch that it obtains.
func TestLateNodeCoordinatesOnABusyRange(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0, 1}, client: 2})
	w := m.w
	w.delayRaft(m.node, 300*time.Millisecond)
	w.succeeds(t, w.nodes[0], time.Second, putOf("abusy", 0))
	txn := m.node.request(putTxn(2))
	for began := w.time.now; !txn.ended; w.pass(t, 40*time.Millisecond) {
		if w.time.now > began+time.Second {
			t.Fatalf("no answer after %d attempts", m.node.front().Router.Stats().Transactions)
		}
		w.succeeds(t, w.nodes[0], time.Second, putOf("abusy", 0))
	}
	must(t, txn.err)
}

// TestReadsOfARangeWithoutReplicasWaitApart: what a replica had resolved says nothing once it is gone.
func TestReadsOfARangeWithoutReplicasWaitApart(t *testing.T) {
	m := newMeter(t, layout{nodes: 5, replicas: 3, sequencer: 3, leaders: []int{0}, client: viaProxy})
	list := &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}}
	m.requests(list)
	m.w.net.isolate(m.node.index, 0, 1, 2)
	p := m.node.request(list)
	m.w.until(t, fewTimeouts, "an outage", func() bool { return m.node.front().Router.Stats().OutageWaits > 0 })
	m.w.net.heal()
	m.w.until(t, fewTimeouts, "an answer", func() bool { return p.ended })
	must(t, p.err)
}

// TestFrequentProgressRequestsAreAnswered: a node gets a busy range's writes late, and a watcher of a
// quiet key asks for progress more often than that.
func TestFrequentProgressRequestsAreAnswered(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: 2})
	w := m.w
	w.delayRaft(m.node, 300*time.Millisecond)
	quiet := m.node.watchKeys(t, "aquiet", "", 0)
	var asked []int64
	for i := range 160 {
		rev := w.succeeds(t, w.nodes[0], time.Second, putOf("abusy", 0)).Put.Header.Revision
		if i%2 == 0 {
			asked = append(asked, rev)
			quiet.conn.RequestProgress(rev)
		}
		w.pass(t, 40*time.Millisecond)
		quiet.poll()
	}
	if late := len(asked) - 8; quiet.answers < late || quiet.promised < asked[late-1] {
		t.Errorf("%d answers to %d requests, the last at revision %d of %d", quiet.answers, len(asked), quiet.promised, asked[len(asked)-1])
	}
}
