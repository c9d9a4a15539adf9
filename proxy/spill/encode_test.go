package spill

import (
	"bytes"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestListsAreEncodedAsProtobufDoes(t *testing.T) {
	if n := new(mvccpb.KeyValue).ProtoReflect().Descriptor().Fields().Len(); n != leaseField {
		t.Fatalf("KeyValue has %d fields: add the new ones to encoder.row", n)
	}
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		text := func() []byte { return bytes.Repeat([]byte{byte(rng.Uint32())}, rng.IntN(1<<rng.IntN(17))) }
		number := func() int64 { return rng.Int64N(3) * int64(rng.Uint64()>>rng.IntN(64)) }
		resp := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: number()}, More: seed%2 == 0, Count: number()}
		for range rng.IntN(40) {
			resp.Kvs = append(resp.Kvs, &mvccpb.KeyValue{
				Key: text(), Value: text(), CreateRevision: number(), ModRevision: number(), Version: max(number(), 0), Lease: number(),
			})
		}
		previous := append(resp.Kvs, nil)[0]
		deleted := &pb.DeleteRangeResponse{Header: resp.Header, Deleted: number(), PrevKvs: resp.Kvs}
		inner := &pb.TxnResponse{Succeeded: true, Responses: []*pb.ResponseOp{
			{Response: &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{PrevKv: previous}}},
			{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: deleted}}, {},
		}}
		txn := &pb.TxnResponse{Header: resp.Header, Responses: []*pb.ResponseOp{
			{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: inner}}, {Response: &pb.ResponseOp_ResponseRange{ResponseRange: resp}},
		}}
		for _, m := range []proto.Message{resp, deleted, txn, &pb.RangeStreamResponse{RangeResponse: resp}} {
			var released atomic.Int32
			got, err := Encode(m, nil, func() { released.Add(1) })
			want, _ := proto.Marshal(m)
			if err != nil || !bytes.Equal(got.Materialize(), want) || released.Load() > 0 {
				t.Fatalf("seed %d: %d bytes of %T differ from protobuf's %d: %v", seed, got.Len(), m, len(want), err)
			}
			if got.Free(); released.Load() == 0 {
				t.Fatalf("seed %d: %T is not released", seed, m)
			}
		}
	}
}
