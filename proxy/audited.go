package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/origin"
)

// auditCaller says who makes a call and from where, by what the server has verified or seen
// itself. Unlike who, it counts no refusal.
func (g *Guard) auditCaller(ctx context.Context) audit.Caller {
	known, _, _ := g.recognize(ctx) // A bad token names nobody.
	c, tenant := origin.Of(ctx), known.space.Tenant()
	c.User, c.Tenant, c.Prefix, c.Moving = known.User, tenant.GetName(), string(tenant.GetPrefix()), known.closed()
	return c
}

// auditedSteps records the writes that the lock and election services make for their callers.
type auditedSteps struct{ grpc.ClientConnInterface }

func (a auditedSteps) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	err := a.ClientConnInterface.Invoke(ctx, method, req, resp, opts...)
	if err == nil && (method == pb.KV_Txn_FullMethodName || method == pb.KV_DeleteRange_FullMethodName) {
		audit.Step(ctx, req, resp)
	}
	return err
}
