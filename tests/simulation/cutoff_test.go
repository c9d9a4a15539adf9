package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// fewTimeouts is how long a request may wait while a majority is up.
const fewTimeouts = 4 * electionTicks * tickInterval

// pendingRequest is a request that a test has started.
type pendingRequest struct {
	ended  bool
	res    *mvcc.Result
	err    error
	cancel func()
}

func (n *simNode) request(req *mvcc.Request) *pendingRequest {
	p := &pendingRequest{}
	p.cancel = n.front().Router.Start(req, inline, func(res *mvcc.Result, err error) { p.ended, p.res, p.err = true, res, err })
	return p
}

func getOf(key string) *mvcc.Request { return &mvcc.Request{Range: &pb.RangeRequest{Key: []byte(key)}} }

// succeeds requires that a request succeeds in time.
func (w *world) succeeds(t *testing.T, n *simNode, within time.Duration, req *mvcc.Request) *mvcc.Result {
	t.Helper()
	p := n.request(req)
	w.until(t, within, fmt.Sprintf("an answer of node %d to %v", n.index, req), func() bool { return p.ended })
	must(t, p.err)
	return p.res
}

// cutFromMembers cuts a member off from the others for good. Proxies still reach it.
func (w *world) cutFromMembers(n *simNode) {
	for _, other := range w.nodes {
		if other != n {
			w.net.isolate(n.index, other.index)
		}
	}
}

// dropRaft loses for good the Raft messages for which lost is true.
func (w *world) dropRaft(lost func(group uint64, from, to int) bool) (heal func()) {
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return lost(m.group, from, to) })})
	}
	return func() { w.net.deliver = deliver }
}

// TestRequestsLeaveACutOffLeader: a server that reaches all replicas follows the majority, whether
// or not the old leader's node had the sequencer.
func TestRequestsLeaveACutOffLeader(t *testing.T) {
	for name, l := range map[string]layout{
		"proxy":                    {nodes: 3, replicas: 3, sequencer: 1, leaders: []int{0}, client: viaProxy},
		"proxy, and the sequencer": {nodes: 3, replicas: 3, sequencer: 0, leaders: []int{0}, client: viaProxy},
		"member without a replica": {nodes: 5, replicas: 3, sequencer: 3, leaders: []int{0}, client: 4},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMeter(t, l)
			w, n := m.w, m.node
			all := []*mvcc.Request{putOf("a", 0), getOf("a"), putTxn(2), failingCompare("a"), putOf(keyIn(5, "key"), 0)}
			for _, req := range all {
				m.requests(req)
			}
			if n.proxy != nil {
				w.cutFromMembers(w.nodes[0])
			} else {
				w.net.isolate(0, 1, 2)
			}
			inFlight := n.request(putOf("aonce", 0))
			w.until(t, fewTimeouts, "the end of the write in flight", func() bool { return inFlight.ended })
			for _, req := range all {
				w.succeeds(t, n, fewTimeouts, req)
			}
			w.pass(t, 2*time.Second)
			for _, req := range slices.Concat(all, all) {
				w.succeeds(t, n, 10*roundTrip, req)
			}
			if kvs := w.succeeds(t, n, time.Second, getOf("aonce")).Range.Kvs; len(kvs) > 0 && kvs[0].Version != 1 {
				t.Errorf("the write in flight was applied %d times", kvs[0].Version)
			}
		})
	}
}

// TestGetsLeaveACutOffReplica: a proxy that only reads stops delegating to a node without a sequencer.
func TestGetsLeaveACutOffReplica(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, sequencer: 1, leaders: []int{0}, client: viaProxy})
	m.requests(putOf("a", 0))
	m.w.cutFromMembers(m.w.nodes[0])
	for began := m.w.time.now; m.w.time.now < began+fewTimeouts; m.w.pass(t, 200*time.Millisecond) {
		m.w.succeeds(t, m.node, fewTimeouts, getOf("a"))
	}
	for range 40 {
		m.w.succeeds(t, m.node, 5*roundTrip, getOf("a"))
		m.w.pass(t, 250*time.Millisecond)
	}
}

// TestLeasesLeaveACutOffSequencer: a proxy that still reaches the old sequencer follows the new one.
func TestLeasesLeaveACutOffSequencer(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: viaProxy})
	w, front := m.w, m.node.front()
	m.time(func(done func(error)) {
		front.Client.GrantLease("", 0, 1, 3600, func(_ *placementpb.LeaseAnswer, err error) { done(err) })
	})
	m.requests(putOf("a", 1))
	w.cutFromMembers(w.nodes[0])
	// A revoke that went to the old sequencer's node has an ambiguous result.
	renewed, ended, revoked := false, false, false
	front.Router.StartRevoke(0, 2, inline, func(error) { ended = true })
	w.until(t, fewTimeouts, "the end of the revoke in flight", func() bool { return ended })
	front.Client.KeepLeaseAlive(1, func(a *placementpb.LeaseAnswer, err error) { renewed = err == nil && !a.Refused })
	w.until(t, fewTimeouts, "a renewal", func() bool { return renewed })
	front.Router.StartRevoke(0, 1, inline, func(err error) { revoked = err == nil })
	w.until(t, fewTimeouts, "a revoke", func() bool { return revoked })
}

// TestFeedLeavesACutOffReplica: however long a range was without a quorum, its watchers on a proxy
// go on soon after a majority has one again.
func TestFeedLeavesACutOffReplica(t *testing.T) {
	for cut := range 3 {
		m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: viaProxy})
		w := m.w
		events := m.node.watchKeys(t, "a", "", 0)
		m.requests(putOf("a", 0))
		heal := w.loseRange(t, 1)
		w.pass(t, 37*time.Second)
		heal()
		w.dropRaft(func(group uint64, from, to int) bool { return group == 1 && (from == cut || to == cut) })
		majority := w.nodes[(cut+1)%3]
		majority.core.Ranges.Wake(1)
		w.until(t, fewTimeouts, "a leader", func() bool { return majority.core.Ranges.Leader(1) != 0 })
		rev := w.succeeds(t, majority, fewTimeouts, putOf("a", 0)).Put.Header.Revision
		w.until(t, fewTimeouts, "the event", func() bool { return events.poll().lastEvent == rev })
	}
}
