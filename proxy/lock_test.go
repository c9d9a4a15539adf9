package proxy

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
)

// heldKV has a lock that somebody else holds. The caller leaves when it begins to wait, or, if
// early, before its put is answered. Only a call with a token deletes its key.
type heldKV struct {
	pb.KVClient
	leave        func()
	early        bool
	put, deleted bool
}

func (kv *heldKV) Txn(ctx context.Context, r *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if del := r.Success[0].GetRequestDeleteRange(); del != nil {
		_, err := kv.DeleteRange(ctx, del)
		return &pb.TxnResponse{}, err
	}
	kv.put = true
	if kv.early {
		kv.leave()
	}
	holder := &pb.ResponseOp_ResponseRange{ResponseRange: &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{CreateRevision: 2}}}}
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: 3}, Succeeded: true, Responses: []*pb.ResponseOp{{}, {Response: holder}}}, ctx.Err()
}

func (kv *heldKV) Range(ctx context.Context, _ *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	kv.leave()
	return nil, ctx.Err()
}

func (kv *heldKV) DeleteRange(ctx context.Context, _ *pb.DeleteRangeRequest, _ ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	md, _ := metadata.FromOutgoingContext(ctx)
	kv.deleted = ctx.Err() == nil && len(md.Get("token")) == 1
	return &pb.DeleteRangeResponse{}, ctx.Err()
}

// TestCallerThatLeaves: one that waits takes its key along (etcd/K1, etcd/K2). One whose put is
// still under way must not: by the time of the answer it may have asked again, and hold the
// lock with the same key.
func TestCallerThatLeaves(t *testing.T) {
	for name, call := range map[string]func(context.Context, sessions) error{
		"lock": func(ctx context.Context, s sessions) error {
			_, err := (&lockServer{sessions: s}).Lock(ctx, &lpb.LockRequest{Name: []byte("l"), Lease: 7})
			return err
		},
		"campaign": func(ctx context.Context, s sessions) error {
			_, err := (&electionServer{sessions: s}).Campaign(ctx, &epb.CampaignRequest{Name: []byte("l"), Lease: 7})
			return err
		},
	} {
		for _, early := range []bool{false, true} {
			ctx, leave := context.WithCancel(metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", "t")))
			kv, client := &heldKV{leave: leave, early: early}, clientv3.NewCtxClient(t.Context())
			client.KV = clientv3.NewKVFromKVClient(kv, client)
			if err := call(ctx, sessions{client: client}); err == nil || !kv.put || kv.deleted == early {
				t.Errorf("%s, early %v: %v; the key was put: %v, deleted: %v", name, early, err, kv.put, kv.deleted)
			}
		}
	}
}
