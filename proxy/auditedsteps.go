package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proxy/audit"
)

// auditedSteps records the writes that the lock and election services make for their callers.
type auditedSteps struct{ grpc.ClientConnInterface }

func (a auditedSteps) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	err := a.ClientConnInterface.Invoke(ctx, method, req, resp, opts...)
	if err == nil && (method == pb.KV_Txn_FullMethodName || method == pb.KV_DeleteRange_FullMethodName) {
		audit.Step(ctx, req, resp)
	}
	return err
}
