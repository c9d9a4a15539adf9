package host

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/replica"
)

func TestOnlySmallWritesGather(t *testing.T) {
	put := func(size int) *pb.PutRequest { return &pb.PutRequest{Value: make([]byte, size)} }
	txn := func(ops, size int) *replica.Write {
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put(size)}}
		return &replica.Write{Req: &mvcc.Request{Txn: &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{op}, ops)}}}
	}
	for want, items := range map[bool][]any{
		true:  {&replica.Write{Req: &mvcc.Request{Put: put(smallWriteBytes)}}, txn(smallWriteOps, 1)},
		false: {&replica.Write{Req: &mvcc.Request{Put: put(smallWriteBytes + 1)}}, txn(smallWriteOps+1, 1), txn(2, smallWriteBytes), &replica.Latch{}, nil},
	} {
		for i, item := range items {
			if isSmallWrite(item) != want {
				t.Errorf("item %d: want %v", i, want)
			}
		}
	}
}
