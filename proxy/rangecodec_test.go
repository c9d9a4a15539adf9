package proxy

import (
	"bytes"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

type countingPool struct {
	releasing
	returned int
}

func (p *countingPool) Put(*[]byte) { p.returned++ }

func TestListsAreEncodedAsProtobufDoes(t *testing.T) {
	if n := new(mvccpb.KeyValue).ProtoReflect().Descriptor().Fields().Len(); n != leaseField {
		t.Fatalf("KeyValue has %d fields: add the new ones to rangeEncoder", n)
	}
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		text := func() []byte { return bytes.Repeat([]byte{byte(rng.Uint32())}, rng.IntN(1<<rng.IntN(17))) }
		number := func() int64 { return rng.Int64N(3) * int64(rng.Uint64()>>rng.IntN(64)) }
		resp := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: number()}, More: seed%2 == 0, Count: number()}
		for range rng.IntN(40) {
			resp.Kvs = append(resp.Kvs, &mvccpb.KeyValue{
				Key: text(), Value: text(), CreateRevision: number(), ModRevision: number(), Version: number(), Lease: number(),
			})
		}
		var pool countingPool
		got, _, err := encodeRange(resp, &pool)
		want, _ := proto.Marshal(resp)
		if err != nil || !bytes.Equal(got.Materialize(), want) {
			t.Fatalf("seed %d: %d bytes differ from protobuf's %d: %v", seed, got.Len(), len(want), err)
		}
		if got.Free(); pool.returned != 1 {
			t.Fatalf("seed %d: the response is released %d times", seed, pool.returned)
		}
	}
}
