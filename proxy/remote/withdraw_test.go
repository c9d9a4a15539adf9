package remote

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// connectingConn opens no stream before connected is closed, like a gRPC connection that dials.
type connectingConn struct {
	grpc.ClientConnInterface
	connected chan struct{}
}

func (c connectingConn) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	select {
	case <-c.connected:
		return c.ClientConnInterface.NewStream(ctx, d, method)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func startWrite(r *Ranges) (answered chan rangepb.WriteAnswer, withdraw func()) {
	answered = make(chan rangepb.WriteAnswer, 1)
	return answered, r.Write(1, 1, onePut, func(_ *mvcc.Result, a rangepb.WriteAnswer) { answered <- a })
}

func TestUnsentWriteAndLatchAreWithdrawn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var writes, latches atomic.Int64
		n := &node{t: t, latch: func(func(rangepb.LatchAnswer)) { latches.Add(1) }}
		n.write = func(done func(*mvcc.Result, rangepb.WriteAnswer)) {
			writes.Add(1)
			appliedAfter(0, 9)(done)
		}
		connected := make(chan struct{})
		cfg := newLayout([]string{""}, []uint64{2, 3}).config(nil)
		cfg.Conn = func(id uint64) (grpc.ClientConnInterface, error) {
			conn, err := fakeWire{2: n, 3: n}.conn(id)
			return connectingConn{conn, connected}, err
		}
		r := newRanges(t, cfg)
		abandoned, withdraw := startWrite(r)
		awaited, _ := startWrite(r)
		owner, latched := &placementpb.TxnID{NodeId: 1, Number: 1}, make(chan rangepb.LatchAnswer, 1)
		r.Latch(1, 1, owner, []mvcc.Access{{Start: []byte("a"), End: []byte("b")}}, func(a rangepb.LatchAnswer) { latched <- a })
		synctest.Wait()
		withdraw()
		r.Unlatch(1, owner)
		if w, l := <-abandoned, <-latched; !isKind(w.Err, rangepb.Dropped) || !isKind(l.Err, rangepb.Dropped) {
			t.Errorf("write: %v; latch: %v", w.Err, l.Err)
		}
		close(connected)
		a := <-awaited
		if synctest.Wait(); a.Revision != 9 || writes.Load() != 1 || latches.Load() != 0 {
			t.Errorf("%d writes and %d latches arrived; the other write: %+v", writes.Load(), latches.Load(), a)
		}
	})
}

// A write that has been sent keeps its true answer, and a refusal sends it no further.
func TestWithdrawnWriteGoesToNoOtherNode(t *testing.T) {
	for _, first := range []uint64{1, 2} { // this node, and another
		for _, answer := range []rangepb.WriteAnswer{{NoEffect: true}, {Err: &rangepb.Error{Kind: rangepb.NotLeader, RangeID: 1, Leader: 30}}} {
			bubble.Test(t, func(t *testing.T) {
				arrived := make(chan func(*mvcc.Result, rangepb.WriteAnswer), 1)
				slow := &node{t: t, write: func(done func(*mvcc.Result, rangepb.WriteAnswer)) { arrived <- done }}
				next := &node{t: t, write: func(func(*mvcc.Result, rangepb.WriteAnswer)) { t.Error("the write was forwarded") }}
				cfg := newLayout([]string{""}, []uint64{1, 2, 3}).config(fakeWire{2: slow, 3: next})
				cfg.Local = slow
				r := newRanges(t, cfg)
				r.learnLeader(1, first)
				answered, withdraw := startWrite(r)
				done := <-arrived
				withdraw()
				done(nil, answer)
				if a := <-answered; a.NoEffect != answer.NoEffect || isKind(a.Err, rangepb.Dropped) == answer.NoEffect {
					t.Errorf("node %d says %+v, the caller gets %+v", first, answer, a)
				}
			})
		}
	}
}
