package simulation

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// TestDelegationEndsBeforeANodeStops: a draining node finishes the requests that it has taken, and
// leaves later ones to their senders.
func TestDelegationEndsBeforeANodeStops(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: 1})
	w, drained := m.w, false
	taken := w.start(t, m.node, putTxn(2))
	w.pass(t, roundTrip*3/4)
	w.nodes[0].core.Router.Delegated().Drain(func() { drained = true })
	if drained {
		t.Error("drained with a transaction in flight")
	}
	w.until(t, time.Second, "the end of the transaction", func() bool { return drained && taken() > 0 })
	before := w.stats.Unordered
	m.requests(putTxn(2), failingCompare(keyIn(0, "key")))
	if w.stats.Unordered == before {
		t.Error("the sender did not coordinate its transaction")
	}
}

// TestLargeResponseIsNotDelegated: what exceeds the other node's budget runs on the sender, once.
func TestLargeResponseIsNotDelegated(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: 1})
	req := putTxn(2)
	for i := range 2 {
		large := putOf(keyIn(i, "large"), 0)
		large.Put.Value = bytes.Repeat([]byte{'v'}, 1<<20)
		m.requests(large)
		req.Txn.Success = append(req.Txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: large.Put.Key}}})
	}
	before := m.node.core.Router.LocalRevision()
	res := m.w.ask(t, m.node, req).Txn
	if res.Header.Revision != before+1 || len(res.Responses[3].GetResponseRange().Kvs[0].Value) != 1<<20 || m.w.stats.Unordered == 0 {
		t.Errorf("revision %d after %d, %d latches of the sender", res.Header.Revision, before, m.w.stats.Unordered)
	}
}

// TestDelegatedErrorsReachTheClient: a request fails as it would on the client's own node.
func TestDelegatedErrorsReachTheClient(t *testing.T) {
	m := newMeter(t, layout{nodes: 6, replicas: 3, leaders: []int{0}, client: 5})
	leased := putTxn(2)
	leased.Txn.Success[0].GetRequestPut().Lease = 99
	request := func(req *mvcc.Request) func(func(error)) {
		return func(done func(error)) {
			m.node.core.Router.Start(req, inline, func(_ *mvcc.Result, err error) { done(err) })
		}
	}
	for _, tc := range []struct {
		call func(done func(error))
		want error
	}{
		{request(leased), mvcc.ErrLeaseNotFound},
		{request(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte("a"), Revision: 1 << 40}}), mvcc.ErrFutureRev},
		{func(done func(error)) { m.node.core.Router.StartRevoke(0, 99, inline, done) }, mvcc.ErrLeaseNotFound},
	} {
		var got error
		before := m.w.stats.Delegated
		m.time(func(done func(error)) { tc.call(func(err error) { got = err; done(nil) }) })
		if !errors.Is(got, tc.want) || m.w.stats.Delegated == before {
			t.Errorf("got %v, want %v; %d delegated", got, tc.want, m.w.stats.Delegated-before)
		}
	}
}

// TestGetOutlivesASlowDelegate: a get falls back to other replicas.
func TestGetOutlivesASlowDelegate(t *testing.T) {
	m := newMeter(t, layout{nodes: 6, replicas: 3, sequencer: 3, leaders: []int{1}, client: 5})
	m.requests(putOf("a", 0))
	m.w.nodes[1].pausedUntil = m.w.time.now + time.Minute
	found := m.w.read(t, m.node, "a")
	m.w.until(t, 3*time.Second, "an answer", func() bool { return found() == 1 })
}

// TestLargeValuesAreReadByTheSender: there the response counts against the memory limit.
func TestLargeValuesAreReadByTheSender(t *testing.T) {
	m := newMeter(t, layout{nodes: 6, replicas: 3, leaders: []int{0}, client: 5})
	large := putOf("a", 0)
	large.Put.Value = bytes.Repeat([]byte{'v'}, 1<<20)
	m.requests(large)
	for _, req := range []*mvcc.Request{{Range: &pb.RangeRequest{Key: []byte("a")}}, failingCompare("a")} {
		var held int64
		m.time(func(done func(error)) {
			m.node.core.Router.Start(req, inline, func(_ *mvcc.Result, err error) {
				held, _ = m.node.core.Router.Responses().Held()
				done(err)
			})
		})
		if held < 1<<20 {
			t.Errorf("%v: %d bytes are counted", req, held)
		}
	}
}

// TestStoppedRouterEndsDelegatedRequests: a node does not close its engine under them.
func TestStoppedRouterEndsDelegatedRequests(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: 1})
	var err error
	m.node.core.Router.Start(putTxn(2), inline, func(_ *mvcc.Result, e error) { err = e })
	m.w.pass(t, roundTrip*3/4)
	stopped, drained := m.w.nodes[0].core.Router, false
	stopped.Stop()
	stopped.Delegated().Drain(func() { drained = true })
	m.w.pass(t, roundTrip*3/4)
	if !drained || !errors.Is(err, router.ErrUnknownFate) {
		t.Errorf("drained: %v; the client got %v", drained, err)
	}
}

// A removal does not wait for delegated transactions, so one that waits for a latch must return
// to its sender. Its answer would be cut off otherwise.
func TestDrainHandsBackATransactionThatWaits(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: 1})
	w, drained := m.w, false
	m.requests(putTxn(2))
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == 1 })})
	}
	blocker := w.start(t, w.nodes[0], &mvcc.Request{Put: putTxn(2).Txn.Success[0].GetRequestPut()})
	waiting := w.start(t, m.node, putTxn(2))
	w.pass(t, 3*roundTrip)
	w.nodes[0].core.Router.Delegated().Drain(func() { drained = true })
	if drained {
		t.Fatal("the transaction was not delegated")
	}
	w.until(t, roundTrip, "the end of the delegation", func() bool { return drained })
	w.net.deliver = deliver
	w.until(t, 5*time.Second, "both writes", func() bool { return blocker() > 0 && waiting() > blocker() })
}

// The sender gives up on a node that no longer leads, so a transaction that waits there must return first.
func TestLeaderTransferHandsBackATransactionThatWaits(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: 1})
	w, old := m.w, m.w.nodes[0].core
	m.requests(putTxn(2))
	key, owner := putTxn(2).Txn.Success[1].GetRequestPut().Key, old.Client.NewOwner()
	d := old.Router.Directory().Lookup(key)
	old.Ranges.Latch(d.RangeId, d.Epoch, owner, putOf(string(key), 0).Spans(), func(a rangepb.LatchAnswer) { must(t, a.Err) })
	waiting := w.start(t, m.node, putTxn(2))
	w.pass(t, 3*roundTrip)
	w.placeLeader(t, 1, w.nodes[2])
	w.pass(t, 2*electionTimeout)
	old.Ranges.Unlatch(d.RangeId, owner)
	w.until(t, electionTimeout, "the transaction", func() bool { return waiting() > 0 })
}
