package mvcc

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func TestClassFollowsFromTheContent(t *testing.T) {
	key, end := []byte("k"), []byte("l")
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}
	holder := &pb.RangeRequest{Key: key, RangeEnd: end, Limit: 1, SortTarget: pb.RangeRequest_CREATE}
	predecessor := &pb.RangeRequest{Key: key, RangeEnd: end, Limit: 1, SortTarget: pb.RangeRequest_CREATE, MaxCreateRevision: 7}
	join := &pb.TxnRequest{Success: []*pb.RequestOp{put, {Request: &pb.RequestOp_RequestRange{RequestRange: holder}}}}
	guarded := &pb.TxnRequest{Compare: []*pb.Compare{{Key: key}}, Success: []*pb.RequestOp{put}}
	guardedBytes := int64(proto.Size(guarded))
	for name, tt := range map[string]struct {
		req  Request
		want Class
	}{
		"put":             {Request{Put: &pb.PutRequest{Key: key, Value: make([]byte, 99)}}, Class{Cost: RequestCost + 100, Bytes: 100}},
		"guarded put":     {Request{Txn: guarded}, Class{Cost: RequestCost + 2*operationCost + guardedBytes, Bytes: guardedBytes}},
		"get":             {Request{Range: &pb.RangeRequest{Key: key}}, Class{Cost: RequestCost, Bytes: 1}},
		"delete of many":  {Request{DeleteRange: &pb.DeleteRangeRequest{Key: key, RangeEnd: end}}, Class{Cost: RequestCost + IntervalCost + 2, Bytes: 2}},
		"unlock":          {Request{DeleteRange: &pb.DeleteRangeRequest{Key: key}}, Class{Priority: Urgent, Cost: RequestCost + 1, Bytes: 1}},
		"predecessor":     {Request{Range: predecessor}, Class{Priority: Urgent, Cost: RequestCost + IntervalCost, Bytes: 2}},
		"joining waiters": {Request{Txn: join}, Class{Priority: Patient, Cost: IntervalCost, Bytes: int64(proto.Size(join))}},
	} {
		if got := tt.req.Class(); got != tt.want {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
		tt.req.Classify(Client{Principal: "a"})
		tt.want.Client.Principal = "a"
		if got := tt.req.Class(); got != tt.want {
			t.Errorf("%s, classified: %+v, want %+v", name, got, tt.want)
		}
	}
}
