package move

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

func TestListsInTransactionsNeedATurn(t *testing.T) {
	get := func(r *pb.RangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
	}
	remove := func(r *pb.DeleteRangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
	}
	all := []byte{0}
	for op, want := range map[*pb.RequestOp]bool{
		get(&pb.RangeRequest{RangeEnd: all}):                        true,
		get(&pb.RangeRequest{RangeEnd: all, Limit: 1}):              false,
		get(&pb.RangeRequest{Key: all}):                             false,
		remove(&pb.DeleteRangeRequest{RangeEnd: all, PrevKv: true}): true,
		remove(&pb.DeleteRangeRequest{RangeEnd: all}):               false,
	} {
		nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: []*pb.RequestOp{op}}}}
		if got := IsList(&mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{nested}}}); got != want {
			t.Errorf("%v is a list: %v", op, got)
		}
	}
}
