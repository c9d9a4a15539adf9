package remote

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

var onePut = &mvcc.Request{Put: &pb.PutRequest{Key: []byte("k"), Value: []byte("v")}}

// writeOf writes and waits.
func writeOf(r *Ranges) (*mvcc.Result, rangepb.WriteAnswer) {
	type answer struct {
		res *mvcc.Result
		a   rangepb.WriteAnswer
	}
	done := make(chan answer, 1)
	r.Write(1, 1, onePut, func(res *mvcc.Result, a rangepb.WriteAnswer) { done <- answer{res, a} })
	got := <-done
	return got.res, got.a
}

func says(err error) func(func(*mvcc.Result, rangepb.WriteAnswer)) {
	return func(done func(*mvcc.Result, rangepb.WriteAnswer)) { done(nil, rangepb.WriteAnswer{Err: err}) }
}

// A write finds the leader by what the others say, and the next one goes there at once.
func TestWriteFollowsTheLeader(t *testing.T) {
	asked := map[uint64]int{}
	at := func(id uint64, say func(func(*mvcc.Result, rangepb.WriteAnswer))) *node {
		return &node{t: t, write: func(done func(*mvcc.Result, rangepb.WriteAnswer)) {
			asked[id]++
			say(done)
		}}
	}
	applied := func(done func(*mvcc.Result, rangepb.WriteAnswer)) {
		done(&mvcc.Result{Effects: make([]mvcc.Effect, 1), Put: &pb.PutResponse{Header: &pb.ResponseHeader{}}}, rangepb.WriteAnswer{Revision: 9})
	}
	hint := &rangepb.Error{Kind: rangepb.NotLeader, RangeID: 1, Leader: 40}
	l := newLayout([]string{""}, []uint64{2, 3, 4})
	r := newRanges(t, l.config(fakeWire{2: at(2, says(hint)), 3: at(3, says(hint)), 4: at(4, applied)}))
	for range 2 {
		res, a := writeOf(r)
		if a.Err != nil || a.Revision != 9 || !res.Changes() {
			t.Fatalf("%v, %+v", res, a)
		}
		res.Finish(9)
		if res.Put.Header.Revision != 9 {
			t.Fatalf("%v", res.Put)
		}
	}
	if asked[2] != 0 || asked[3] != 1 || asked[4] != 2 { // the turns of range 1 begin at 3
		t.Errorf("asked: %v", asked)
	}
	// The leader is gone and nobody leads: all are asked once, and nothing was applied.
	r = newRanges(t, l.config(fakeWire{2: at(2, says(&rangepb.Error{Kind: rangepb.NotLeader, RangeID: 1}))}))
	r.learnLeader(1, 4)
	if _, a := writeOf(r); !notLeader(a.Err) || asked[2] != 1 {
		t.Errorf("%v; asked: %v", a.Err, asked)
	}
}

// A range is corrupt for who writes when the replicas that are whole are no majority: the range
// cannot have a leader then. With a majority left it will have one.
func TestWriteNeedsAMajorityThatIsWhole(t *testing.T) {
	for _, tt := range []struct {
		replicas, damaged int
		want              rangepb.ErrorKind
	}{{2, 1, rangepb.Corrupt}, {3, 1, rangepb.NotLeader}, {3, 2, rangepb.Corrupt}, {4, 1, rangepb.NotLeader}, {4, 2, rangepb.Corrupt}} {
		var ids []uint64
		nodes := fakeWire{}
		for i := range tt.replicas {
			id, kind := uint64(i+2), rangepb.NotLeader
			if i < tt.damaged {
				kind = rangepb.Damaged
			}
			ids = append(ids, id)
			nodes[id] = &node{t: t, write: says(&rangepb.Error{Kind: kind, RangeID: 1})}
		}
		_, a := writeOf(newRanges(t, newLayout([]string{""}, ids).config(nodes)))
		var re *rangepb.Error
		if !errors.As(a.Err, &re) || re.Kind != tt.want {
			t.Errorf("%d of %d replicas are damaged: %v, want %v", tt.damaged, tt.replicas, a.Err, tt.want)
		}
	}
}

// A node that stands still closes no connection. Writes go to whom the replica here
// follows by now, and one that is under way at the node that led before is given up.
func TestSilentLeaderIsPassedOver(t *testing.T) {
	asked := make(chan struct{}, 1)
	silent := &node{t: t, write: func(func(*mvcc.Result, rangepb.WriteAnswer)) { asked <- struct{}{} }}
	leads := &node{t: t, write: func(done func(*mvcc.Result, rangepb.WriteAnswer)) {
		done(&mvcc.Result{Effects: make([]mvcc.Effect, 1), Put: &pb.PutResponse{Header: &pb.ResponseHeader{}}}, rangepb.WriteAnswer{Revision: 9})
	}}
	here := &node{t: t}
	here.leader.Store(20)
	l := newLayout([]string{""}, []uint64{1, 2, 3})
	cfg := l.config(fakeWire{2: silent, 3: leads})
	cfg.Local, cfg.ReplacedAfter = here, time.Millisecond
	r := newRanges(t, cfg)
	r.learnLeader(1, 2)
	lost := make(chan rangepb.WriteAnswer, 1)
	r.Write(1, 1, onePut, func(_ *mvcc.Result, a rangepb.WriteAnswer) { lost <- a })
	<-asked
	here.leader.Store(30)
	var re *rangepb.Error
	if a := <-lost; !errors.As(a.Err, &re) || re.Kind != rangepb.Unknown {
		t.Errorf("the write under way: %v", a.Err)
	}
	if _, a := writeOf(r); a.Err != nil || a.Revision != 9 {
		t.Errorf("the next one: %+v", a)
	}
}

// brokenConn loses contact before or after a message was sent.
type brokenConn struct {
	grpc.ClientConnInterface
	sent  bool
	calls *int
}

func (b brokenConn) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	*b.calls++
	lost := status.Error(codes.Unavailable, "connection lost")
	if !b.sent {
		return nil, lost
	}
	return &lostCall{err: lost}, nil
}

func (b brokenConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return status.Error(codes.Unavailable, "connection lost")
}

type lostCall struct {
	grpc.ClientStream
	err error
}

func (c *lostCall) SendMsg(any) error { return nil }
func (c *lostCall) CloseSend() error  { return nil }
func (c *lostCall) RecvMsg(any) error { return c.err }

// What may have been applied is told so and asked once; what was not sent is asked of the
// next node.
func TestFateOfAWriteWhenContactIsLost(t *testing.T) {
	l := newLayout([]string{""}, []uint64{2, 3})
	calls := 0
	cfg := l.config(nil)
	cfg.Conn = func(uint64) (grpc.ClientConnInterface, error) { return brokenConn{sent: true, calls: &calls}, nil }
	var re *rangepb.Error
	if _, a := writeOf(newRanges(t, cfg)); !errors.As(a.Err, &re) || re.Kind != rangepb.Unknown || calls != 1 {
		t.Errorf("%v after %d calls", a.Err, calls)
	}
	calls = 0
	cfg.Conn = func(uint64) (grpc.ClientConnInterface, error) { return brokenConn{calls: &calls}, nil }
	if _, a := writeOf(newRanges(t, cfg)); !notLeader(a.Err) || calls != 2 {
		t.Errorf("%v after %d calls", a.Err, calls)
	}
}

// A latch that is given back before it was given is given back at the node, and told.
func TestLatchGivenBackBeforeItWasGiven(t *testing.T) {
	asked := make(chan struct{})
	n := &node{t: t, unlatched: make(chan uint64, 4), latch: func(func(rangepb.LatchAnswer)) { close(asked) }}
	l := newLayout([]string{""}, []uint64{2})
	r := newRanges(t, l.config(fakeWire{2: n}))
	owner := &placementpb.TxnID{NodeId: 1, Session: 2, Number: 3}
	done := make(chan rangepb.LatchAnswer, 1)
	spans := []mvcc.Access{{Start: []byte("a"), End: []byte("b"), Write: true}}
	r.Latch(1, 1, owner, spans, func(a rangepb.LatchAnswer) { done <- a })
	<-asked
	r.Unlatch(1, owner)
	var re *rangepb.Error
	if a := <-done; !errors.As(a.Err, &re) || re.Kind != rangepb.Dropped {
		t.Errorf("%+v", a)
	}
	<-n.unlatched
	// One that is given is given back by a message.
	n.latch = func(done func(rangepb.LatchAnswer)) {
		done(rangepb.LatchAnswer{Term: 4, Session: 5, Epoch: 1, Resolved: 6})
	}
	r.Latch(1, 1, owner, spans, func(a rangepb.LatchAnswer) { done <- a })
	if a := <-done; a != (rangepb.LatchAnswer{Term: 4, Session: 5, Epoch: 1, Resolved: 6}) {
		t.Errorf("%+v", a)
	}
	for len(n.unlatched) > 0 {
		<-n.unlatched
	}
	r.Unlatch(1, owner)
	<-n.unlatched
}

// One replica is woken, the first that can be told.
func TestWakeIsToldToOne(t *testing.T) {
	woken := make(chan uint64, 3)
	l := newLayout([]string{""}, []uint64{2, 3, 4})
	nodes := fakeWire{3: {t: t, id: 3, woken: woken}, 4: {t: t, id: 4, woken: woken}}
	r := newWithDefaults(l.config(nodes))
	r.Wake(1) // node 2 is not there
	if id := <-woken; id != 3 {
		t.Errorf("node %d was woken", id)
	}
	r.learnLeader(1, 4)
	r.Wake(1)
	if id := <-woken; id != 4 {
		t.Errorf("node %d was woken", id)
	}
	r.Close()
	if len(woken) > 0 {
		t.Errorf("node %d was woken, too", <-woken)
	}
}

// A replica that is damaged wakes nobody: the next one is told.
func TestDamagedReplicaIsNotToldToWake(t *testing.T) {
	woken := make(chan uint64, 3)
	l := newLayout([]string{""}, []uint64{2, 1, 3})
	cfg := l.config(fakeWire{3: {t: t, id: 3, woken: woken}})
	cfg.Local = &node{t: t, id: 1, woken: woken} // its turn is the first
	r := newRanges(t, cfg)
	r.Wake(1)
	r.Lose(1)
	r.Wake(1)
	if first, second := <-woken, <-woken; first != 1 || second != 3 {
		t.Errorf("node %d was woken, and after the damage node %d; want 1 and 3", first, second)
	}
}

// silentConn leads to a node that is cut off.
type silentConn struct{ grpc.ClientConnInterface }

func (silentConn) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	<-ctx.Done()
	return ctx.Err()
}

// A replica whose node is cut off does not keep the range asleep.
func TestNextOneIsWokenWhenTheFirstIsSilent(t *testing.T) {
	woken := make(chan uint64, 3)
	l := newLayout([]string{""}, []uint64{2, 3, 4})
	there := fakeWire{4: {t: t, id: 4, woken: woken}}
	cfg := l.config(there)
	cfg.Conn = func(id uint64) (grpc.ClientConnInterface, error) {
		if id == 3 { // its turn is the first
			return silentConn{}, nil
		}
		return there.conn(id)
	}
	cfg.LostAfter, cfg.ReadTimeout = time.Millisecond, time.Hour
	newRanges(t, cfg).Wake(1)
	if id := <-woken; id != 4 {
		t.Errorf("node %d was woken", id)
	}
}

// After Close everything that waits is told, and what comes is refused as not applied.
func TestCloseTellsWhoWaits(t *testing.T) {
	asked := make(chan struct{})
	n := &node{t: t, write: func(func(*mvcc.Result, rangepb.WriteAnswer)) { close(asked) }}
	l := newLayout([]string{""}, []uint64{2})
	r := newWithDefaults(l.config(fakeWire{2: n}))
	done := make(chan rangepb.WriteAnswer, 1)
	r.Write(1, 1, onePut, func(_ *mvcc.Result, a rangepb.WriteAnswer) { done <- a })
	<-asked
	r.Close()
	var re *rangepb.Error
	if a := <-done; !errors.As(a.Err, &re) || re.Kind != rangepb.Unknown {
		t.Errorf("%v", a.Err)
	}
	if _, a := writeOf(r); !errors.As(a.Err, &re) || re.Kind != rangepb.Dropped {
		t.Errorf("%v", a.Err)
	}
}

// countingConn counts the calls, and answers none.
type countingConn struct {
	silentConn
	calls *atomic.Int64
}

func (c countingConn) Invoke(ctx context.Context, method string, in, out any, _ ...grpc.CallOption) error {
	c.calls.Add(1)
	return c.silentConn.Invoke(ctx, method, in, out)
}

func TestAReplicaGetsOneNudgeAtATime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		cfg := newLayout([]string{""}, []uint64{2, 3}).config(nil)
		cfg.Conn = func(uint64) (grpc.ClientConnInterface, error) { return countingConn{calls: &calls}, nil }
		r := newRanges(t, cfg)
		for _, want := range []int64{2, 4} {
			for range 1000 {
				r.Nudge(1)
			}
			if <-time.After(time.Minute); calls.Load() != want {
				t.Fatalf("%d nudges were sent, want %d", calls.Load(), want)
			}
		}
	})
}
