package proxy

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
)

// withLostRange is a backend whose second range has no leader and resolves nothing while lost is set.
type withLostRange struct {
	*backend
	lost atomic.Bool
}

func (b *withLostRange) refusal(rangeID uint64, kind rangepb.ErrorKind) error {
	if rangeID == 2 && b.lost.Load() {
		return &rangepb.Error{Kind: kind, RangeID: rangeID}
	}
	return nil
}

func (b *withLostRange) Write(id, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) func() {
	if err := b.refusal(id, rangepb.NotLeader); err != nil {
		done(nil, rangepb.WriteAnswer{Err: err})
		return func() {}
	}
	return b.backend.Write(id, epoch, req, done)
}

func (b *withLostRange) Latch(id, _ uint64, _ *placementpb.TxnID, _ []mvcc.Access, done func(rangepb.LatchAnswer)) {
	done(rangepb.LatchAnswer{Term: 1, Session: 1, Err: b.refusal(id, rangepb.NotLeader)})
}

func (b *withLostRange) Await(id, _ uint64, _ int64, done func(error)) {
	done(b.refusal(id, rangepb.Unresolved))
}

// TestRequestsForALostRangeLeaveAdmission: they hold neither its windows nor its memory, and run when
// the range returns.
func TestRequestsForALostRangeLeaveAdmission(t *testing.T) {
	b := &withLostRange{backend: newBackend(t, router.Config{}, "m")}
	b.lost.Store(true)
	r := b.newRouter(router.Config{Ranges: b, Sequencer: b, ElectionTimeout: 40 * time.Millisecond, RequestTimeout: time.Hour})
	gate := newAdmission(admission.Config{MaxWait: time.Hour}, r.HasRoomFor)
	_, addr := startServer(t, b.backend, func(c *Config) { c.Router, c.Admission = r, gate })
	kv, value := pb.NewKVClient(dial(t, addr)), make([]byte, 256<<10)
	put := func(ctx context.Context, key []byte) error {
		_, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: value})
		return err
	}
	calls := []func(context.Context, []byte) error{put,
		func(ctx context.Context, key []byte) error {
			_, err := kv.Range(ctx, &pb.RangeRequest{Key: key})
			return err
		},
		func(ctx context.Context, key []byte) error {
			stream, err := kv.RangeStream(ctx, &pb.RangeRequest{Key: []byte("b"), RangeEnd: key, KeysOnly: true})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		},
	}
	const requests = 60
	var all sync.WaitGroup
	for i := range requests {
		all.Go(func() {
			if err := calls[i%len(calls)](t.Context(), fmt.Append(nil, "z", i)); err != nil {
				t.Errorf("request %d: %v", i, err)
			}
		})
	}
	for poll, end := time.Tick(time.Millisecond), time.After(time.Minute); r.Stats().OutageWaits < requests; {
		select {
		case <-poll:
		case <-end:
			t.Fatalf("%d of %d requests wait for the range", r.Stats().OutageWaits, requests)
		}
	}
	if lanes, held := gate.Stats(); held != 0 || lanes[admission.Write].InFlight+lanes[admission.BulkWrite].InFlight != 0 {
		t.Errorf("admission holds %d bytes: %+v", held, lanes)
	}
	if err := put(t.Context(), []byte("a")); err != nil {
		t.Error(err)
	}
	b.lost.Store(false)
	all.Wait()
}
