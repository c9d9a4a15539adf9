package router

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// violates reports whether a check fails. Checks can be called in any build.
func violates(check func()) (failed bool) {
	defer func() {
		text, _ := recover().(string)
		failed = strings.HasPrefix(text, "invariant violated")
	}()
	check()
	return false
}

func TestTheCheckOfValuesFindsEachReader(t *testing.T) {
	key := []byte("k")
	put := func(r *pb.PutRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
	}
	del := func(r *pb.DeleteRangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
	}
	compare := func(c *pb.Compare) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Compare: []*pb.Compare{c}}}}
	}
	for op, reads := range map[*pb.RequestOp]bool{
		put(&pb.PutRequest{Key: key, IgnoreLease: true}):                                false,
		put(&pb.PutRequest{Key: key, IgnoreValue: true}):                                true,
		put(&pb.PutRequest{Key: key, PrevKv: true}):                                     true,
		del(&pb.DeleteRangeRequest{Key: key, RangeEnd: []byte("l")}):                    false,
		del(&pb.DeleteRangeRequest{Key: key, PrevKv: true}):                             true,
		compare(&pb.Compare{Key: key, Target: pb.Compare_MOD}):                          false,
		compare(&pb.Compare{Key: key, Target: pb.Compare_VALUE}):                        true,
		{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}: true,
	} {
		txn := &pb.TxnRequest{Failure: []*pb.RequestOp{op}}
		if found := violates(func() { verifyIgnoresValues(txn) }); found != reads || readsValues(txn) != reads {
			t.Errorf("%v reads a value: %t; the check says %t, and the shortcut %t", op, reads, found, readsValues(txn))
		}
	}
}
