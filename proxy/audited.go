package proxy

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/gateway"
)

// auditCaller says who makes a call and from where, by what the server has verified or seen
// itself. Unlike who, it counts no refusal.
func (g *Guard) auditCaller(ctx context.Context) audit.Caller {
	known, _, _ := g.recognize(ctx) // A bad token names nobody.
	c, tenant := origin(ctx), known.space.Tenant()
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

// consoleClientKey is the key of a gateway.Client in the context of a call that bypasses gRPC, as the console's do.
type consoleClientKey struct{}

// withHTTPClient returns the context of a request, in which origin finds its sender.
func withHTTPClient(r *http.Request) context.Context {
	return context.WithValue(r.Context(), consoleClientKey{}, gateway.ClientOf(r))
}

// origin returns the connection of a call.
func origin(ctx context.Context) audit.Caller {
	if c, ok := ctx.Value(consoleClientKey{}).(gateway.Client); ok {
		return audit.Caller{Remote: c.Address, Certificate: c.CommonName, Via: "console"}
	}
	if networkOf(ctx) == gatewayNetwork {
		c := gateway.ClientOfCall(ctx)
		return audit.Caller{Remote: c.Address, Certificate: c.CommonName, Via: "gateway"}
	}
	c := audit.Caller{Remote: clientAddress(ctx)}
	if p, ok := peer.FromContext(ctx); ok {
		c.Certificate, _ = certificateName(p)
	}
	return c
}
