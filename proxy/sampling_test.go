package proxy

import (
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/traffic"
)

func TestSamplingOfTransactionsAndPackedEvents(t *testing.T) {
	now := time.Unix(0, 0)
	s := &sampledStream{sampling: sampling{sampler: traffic.NewSampler(now), ctx: t.Context()}}
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("put")}}}
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("get")}}}
	txn := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("compare")}}, Success: []*pb.RequestOp{put, get, {}}}
	s.txn(txn, &pb.TxnResponse{Succeeded: true})
	s.txn(txn, &pb.TxnResponse{})
	event := &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("event")}}
	events, err := proto.Marshal(&pb.WatchResponse{Events: []*mvccpb.Event{event, event}})
	if err != nil {
		t.Fatal(err)
	}
	s.packed(events)

	var got []string
	for _, e := range s.sampler.Top(&adminpb.TopRequest{WindowSeconds: 1}, now).Keys {
		got = append(got, fmt.Sprintf("%s %g %g %g", e.Key, e.Traffic.Reads, e.Traffic.Writes, e.Traffic.WatchEvents))
	}
	if want := []string{"event 0 0 2", "compare 1 0 0", "get 1 0 0", "put 0 1 0"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
