package remote

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Many writes to one node share a stream: each gets its own answer, in whatever order the
// answers come, and a large one has a message of its own.
func TestWritesShareAStream(t *testing.T) {
	const clients, each = 20, 30
	n := &node{t: t, writeOf: func(req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) {
		go func() { // in any order
			res := &mvcc.Result{Effects: make([]mvcc.Effect, 1), Put: &pb.PutResponse{Header: &pb.ResponseHeader{}}}
			done(res, rangepb.WriteAnswer{Revision: int64(len(req.Put.Value)) + 1})
		}()
	}}
	l := newLayout([]string{""}, []uint64{2})
	r := newRanges(t, l.config(fakeWire{2: n}))
	var all sync.WaitGroup
	for c := range clients {
		all.Go(func() {
			for i := range each {
				size := c*each + i
				if c == 0 && i%10 == 0 {
					size += maxBatchBytes
				}
				req := &mvcc.Request{Put: &pb.PutRequest{Key: []byte("k"), Value: bytes.Repeat([]byte("v"), size)}}
				answered := make(chan rangepb.WriteAnswer, 1)
				r.Write(1, 1, req, func(_ *mvcc.Result, a rangepb.WriteAnswer) { answered <- a })
				if a := <-answered; a.Err != nil || a.Revision != int64(size)+1 {
					t.Errorf("write of %d bytes: %+v", size, a)
				}
			}
		})
	}
	all.Wait()
}

// A write that cannot be understood is refused alone.
func TestMalformedWriteIsRefusedAlone(t *testing.T) {
	n := &node{t: t, write: func(done func(*mvcc.Result, rangepb.WriteAnswer)) { done(nil, rangepb.WriteAnswer{NoEffect: true}) }}
	l := newLayout([]string{""}, []uint64{2})
	r := newRanges(t, l.config(fakeWire{2: n}))
	peer := r.dialGRPC(2)
	write := func(m *rangepb.WriteRequest) (out *rangepb.WriteResponse, err error) {
		answered := make(chan struct{})
		peer.Write(m, func(o *rangepb.WriteResponse, e error) {
			out, err = o, e
			close(answered)
		})
		<-answered
		return out, err
	}
	good := &rangepb.WriteRequest{ClusterId: cluster, RangeId: 1, Request: &rangepb.WriteRequest_Put{Put: []byte{10, 1, 'k'}}}
	if _, err := write(&rangepb.WriteRequest{ClusterId: cluster, RangeId: 1}); err == nil || errors.Is(err, ErrNotSent) {
		t.Errorf("a write of nothing: %v", err)
	}
	if out, err := write(good); err != nil || !out.GetNoEffect() {
		t.Errorf("the next one: %v, %v", fmt.Sprint(out), err)
	}
}
