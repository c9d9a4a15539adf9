package proxy

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/wire"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// wantSampled compares the keys that offer samples, each with its reads, writes, events and scanned keys.
func wantSampled(t *testing.T, offer func(sampling), want ...string) {
	t.Helper()
	now := time.Unix(0, 0)
	s := sampling{sampler: inspect.NewSampler(now), ctx: t.Context()}
	offer(s)
	var got []string
	for _, e := range s.sampler.Top(&adminpb.TopRequest{WindowSeconds: 1}, now).Keys {
		got = append(got, fmt.Sprintf("%s %g %g %g %g", e.Key, e.Traffic.Reads, e.Traffic.Writes, e.Traffic.WatchEvents, e.Traffic.ScannedKeys))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSamplingOfTransactionsAndPackedEvents(t *testing.T) {
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("put")}}}
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("get")}}}
	txn := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("compare")}}, Success: []*pb.RequestOp{put, get, {}}}
	event := &mvccpb.KeyValue{Key: []byte("event")}
	events := wire.AppendEvent(wire.AppendEvent(nil, mvccpb.PUT, event, nil), mvccpb.DELETE, event, event)
	wantSampled(t, func(s sampling) {
		s.txn(txn, &pb.TxnResponse{Succeeded: true})
		s.txn(txn, &pb.TxnResponse{})
		server := newWatchServer(watchConfig{})
		server.Inspector.Sampler = s.sampler
		stream := server.open(acceptingStream{}, nil)
		if err := stream.owner.Bind(t.Context(), guard.Caller{View: server.Guard.View()}); err != nil {
			t.Fatal(err)
		}
		if err := stream.prepare(events); err != nil {
			t.Fatal(err)
		}
	}, "event 0 0 2 0", "compare 1 0 0 0", "get 1 0 0 0", "put 0 1 0 0")
}

func TestScannedRowsCountOnceUnderTheirInterval(t *testing.T) {
	list := &pb.RangeRequest{Key: []byte("list"), RangeEnd: []byte("lisu")}
	page := &pb.RangeResponse{Count: 9000, Kvs: []*mvccpb.KeyValue{{}, {}}}
	txn := &mvcc.Request{Txn: &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("compare"), RangeEnd: []byte("d")}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: list}}},
	}}
	answer := &pb.TxnResponse{Succeeded: true, Responses: []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: page}}}}
	scanning := func(req *mvcc.Request, res *mvcc.Result) func(sampling) {
		return func(s sampling) {
			s.scanned = scanTotals{known: true, rows: 500}
			s.request(req, res)
		}
	}
	wantSampled(t, scanning(&mvcc.Request{Range: list}, &mvcc.Result{Range: page}), "list 1 0 0 500")
	wantSampled(t, scanning(&mvcc.Request{Range: list}, nil), "list 1 0 0 500")
	wantSampled(t, scanning(txn, &mvcc.Result{Txn: answer}), "list 1 0 0 2", "compare 0 0 0 498")
	wantSampled(t, func(s sampling) {
		s.prefix = []byte("/tenant/")
		s.read(list, page, false)
		s.read(list, page, true)
	}, "/tenant/list 1 0 0 4")
}

func TestARequestThatIsNotSampledAllocatesNothing(t *testing.T) {
	s := sampling{sampler: inspect.NewSampler(time.Unix(0, 0)), ctx: t.Context()}
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("put")}}}
	req, res := &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put}}}, &mvcc.Result{Txn: &pb.TxnResponse{Succeeded: true}}
	scanner := new(admission.Scanner)
	call := func() {
		s := s
		s.scanned = scannedBy(scanner)
		s.request(req, res)
		countCall(s.sampler, req.Txn, time.Millisecond, nil)
	}
	for range 100_000 { // Few are sampled after that many in one tick.
		call()
	}
	if n := testing.AllocsPerRun(1000, call); n > 0 {
		t.Errorf("%g allocations", n)
	}
}

// acceptingStream takes every packed response.
type acceptingStream struct{ pb.Watch_WatchServer }

func (acceptingStream) SendMsg(any) error        { return nil }
func (acceptingStream) Context() context.Context { return context.Background() }
