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

// heldKV has a lock that somebody else holds. The caller leaves when its key is put, before the
// answer has come. Only a call with a token deletes that key.
type heldKV struct {
	pb.KVClient
	leave        func()
	put, deleted bool
}

func (kv *heldKV) Txn(ctx context.Context, r *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if del := r.Success[0].GetRequestDeleteRange(); del != nil {
		_, err := kv.DeleteRange(ctx, del)
		return &pb.TxnResponse{}, err
	}
	kv.put = true
	kv.leave()
	holder := &pb.ResponseOp_ResponseRange{ResponseRange: &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{CreateRevision: 2}}}}
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: 3}, Succeeded: true, Responses: []*pb.ResponseOp{{}, {Response: holder}}}, ctx.Err()
}

func (kv *heldKV) Range(ctx context.Context, _ *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	return nil, ctx.Err()
}

func (kv *heldKV) DeleteRange(ctx context.Context, _ *pb.DeleteRangeRequest, _ ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	md, _ := metadata.FromOutgoingContext(ctx)
	kv.deleted = ctx.Err() == nil && len(md.Get("token")) == 1
	return &pb.DeleteRangeResponse{}, ctx.Err()
}

// unrenewed are leases that nobody keeps alive.
type unrenewed struct{ clientv3.Lease }

func (unrenewed) KeepAlive(context.Context, clientv3.LeaseID) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	none := make(chan *clientv3.LeaseKeepAliveResponse)
	close(none)
	return none, nil
}

// TestCallerThatLeavesEarlyLeavesNoKey: its key would get the lock in its turn, and keep it as
// long as the lease lives (etcd/K1, etcd/K2).
func TestCallerThatLeavesEarlyLeavesNoKey(t *testing.T) {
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
		ctx, leave := context.WithCancel(metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", "t")))
		kv, client := &heldKV{leave: leave}, clientv3.NewCtxClient(t.Context())
		client.KV, client.Lease = clientv3.NewKVFromKVClient(kv, client), unrenewed{}
		if err := call(ctx, sessions{client: client}); err == nil || !kv.put || !kv.deleted {
			t.Errorf("%s: %v; the key was put: %v, deleted: %v", name, err, kv.put, kv.deleted)
		}
	}
}
