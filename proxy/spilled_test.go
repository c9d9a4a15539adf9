package proxy

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proxy/router"
)

// serveWithoutMemory serves a backend whose large responses wait for memory in vain, which takes no time.
func serveWithoutMemory(t *testing.T, space scratch.Space) (*Server, pb.KVClient) {
	const timeout = time.Hour
	responses := router.NewResponses(router.MinResponseBytes)
	if _, err := responses.Hold(t.Context(), responses.Limit()); err != nil {
		t.Fatal(err)
	}
	b := newBackend(t, router.Config{Responses: responses, RequestTimeout: timeout, SpanKeys: 20, After: func(d time.Duration, f func()) func() {
		timer := time.AfterFunc(d%(timeout/2), f)
		return func() { timer.Stop() }
	}}, "k30")
	s, addr := startServer(t, b, func(c *Config) { c.Scratch = space })
	return s, pb.NewKVClient(dial(t, addr))
}

func counted(t *testing.T, s *Server, name string) float64 {
	families, err := s.cfg.Metrics.registry.Gather()
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].GetCounter().GetValue()
		}
	}
	t.Fatalf("no metric %s: %v", name, err)
	return 0
}

func TestSpilledResponsesEqualThoseFromMemory(t *testing.T) {
	server, spilling := serveWithoutMemory(t, scratch.Space{Dir: t.TempDir()})
	_, addr := startServer(t, newBackend(t, router.Config{RequestTimeout: time.Hour, SpanKeys: 20}, "k30"))
	plain := pb.NewKVClient(dial(t, addr))
	random := rand.New(rand.NewPCG(1, 2))
	var revision int64
	key := func(i int) []byte { return fmt.Appendf(nil, "k%02d", i) }
	rarely := func(n int64) int64 { return random.Int64N(n+1) * (random.Int64N(4) / 3) }
	get := func() *pb.RangeRequest {
		r := &pb.RangeRequest{
			Key: key(random.IntN(20)), RangeEnd: []byte("l"), Limit: random.Int64N(2) * random.Int64N(60),
			SortTarget: pb.RangeRequest_SortTarget(random.IntN(7) % 5), SortOrder: pb.RangeRequest_SortOrder(random.IntN(3)),
			KeysOnly: rarely(1) == 1, CountOnly: rarely(1) == 1, Revision: rarely(revision), MinModRevision: rarely(revision),
		}
		if rarely(1) == 1 {
			r.RangeEnd = nil
		}
		return r
	}
	read := func(r *pb.RangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
	}
	put := func(i int) *pb.RequestOp {
		value := append(bytes.Repeat([]byte{byte(random.IntN(3))}, 4000), byte(random.IntN(3)))
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key(i), Value: value, PrevKv: true}}}
	}
	txn := func(ops ...*pb.RequestOp) {
		t.Helper()
		want, wantErr := plain.Txn(t.Context(), &pb.TxnRequest{Success: ops})
		got, err := spilling.Txn(t.Context(), &pb.TxnRequest{Success: ops})
		if err != nil || wantErr != nil || !proto.Equal(got, want) {
			t.Fatalf("%.200v: %d bytes, %v; from memory %d bytes, %v", ops, proto.Size(got), err, proto.Size(want), wantErr)
		}
		revision = got.Header.Revision
	}
	for range 12 {
		var puts []*pb.RequestOp
		for _, i := range random.Perm(60)[:50] {
			puts = append(puts, put(i))
		}
		txn(puts...)
		for range 10 {
			r := get()
			want, _ := plain.Range(t.Context(), r)
			if got, err := spilling.Range(t.Context(), r); err != nil || !proto.Equal(got, want) {
				t.Fatalf("%v: %d keys, %v; from memory %d keys", r, len(got.GetKvs()), err, len(want.GetKvs()))
			}
			txn(read(get()), &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{read(get())}}}})
			// Filters over the transaction's own writes are applied in memory, so they get few rows.
			r = get()
			if r.MinModRevision > 0 {
				r.Key = key(57)
			}
			txn(read(get()), put(random.IntN(58)), put(58), read(r))
		}
		txn(&pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{
			Key: key(random.IntN(30)), RangeEnd: key(40), PrevKv: true,
		}}})
	}
	// Beyond 2 MiB of sorted values, a limit changes the order of ties (D8).
	for i := range 600 {
		txn(put(i))
	}
	for _, limit := range []int64{0, 100} {
		txn(read(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: limit, SortTarget: pb.RangeRequest_VALUE, SortOrder: pb.RangeRequest_DESCEND}))
	}
	if n := counted(t, server, "hawser_responses_spilled_total"); n < 200 {
		t.Errorf("only %v responses have spilled", n)
	}
}

func TestWithoutAnyMemoryAPageIsRefusedWhileTheDiskIsFull(t *testing.T) {
	var free atomic.Uint64
	_, kv := serveWithoutMemory(t, scratch.Space{Dir: t.TempDir(), Free: func() (uint64, error) { return free.Load(), nil }})
	for i := range 50 {
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i), Value: make([]byte, 4000)}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true}); err == nil {
		t.Fatal("a delete has succeeded without space for its response")
	}
	for _, full := range []bool{true, false} {
		resp, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 51})
		if (err != nil) != full || err == nil && (len(resp.Kvs) != 50 || resp.More) {
			t.Errorf("full %t: %d of %d keys, more %t, %v", full, len(resp.GetKvs()), resp.GetCount(), resp.GetMore(), err)
		}
		free.Store(1 << 30)
	}
}

func TestAListIsReplayedWhenTheDiskFillsUp(t *testing.T) {
	b, _, _ := serveLargeList(t, router.Config{Responses: router.NewResponses(router.MinResponseBytes), RequestTimeout: time.Minute})
	var free atomic.Int64
	free.Store(10 << 20)
	space := scratch.Space{Dir: t.TempDir(), Free: func() (uint64, error) { return uint64(max(free.Add(-1<<20), 0)), nil }}
	server, addr := startServer(t, b, func(c *Config) { c.Scratch = space })
	kv := pb.NewKVClient(dial(t, addr, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30))))
	wantWhole(t, kv, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: listKeys + 1})
	if n := counted(t, server, "hawser_responses_spilled_total"); n != 1 || free.Load() > 0 {
		t.Errorf("%v files were created, and %d bytes stayed free", n, free.Load())
	}
	wantNothingHeld(t, b)
}

func TestAReplayedListOfKeysHasNoValues(t *testing.T) {
	b := newBackend(t, router.Config{Responses: router.NewResponses(router.MinResponseBytes), RequestTimeout: time.Minute}, "k30")
	_, addr := startServer(t, b)
	kv := pb.NewKVClient(dial(t, addr, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30))))
	const keys = 90
	key := func(i int) []byte { return fmt.Appendf(nil, "k%02d%0100000d", i, 0) }
	for i := range keys {
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: key(i), Value: []byte("v")}); err != nil {
			t.Fatal(err)
		}
	}
	resp, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, KeysOnly: true, Limit: keys + 1})
	if err != nil || len(resp.Kvs) != keys {
		t.Fatalf("%d keys, %v", len(resp.GetKvs()), err)
	}
	for i, row := range resp.Kvs {
		if !bytes.Equal(row.Key, key(i)) || row.Value != nil {
			t.Errorf("row %d is %.10q=%q", i, row.Key, row.Value)
		}
	}
}
