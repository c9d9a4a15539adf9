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
	c := origin(ctx)
	view := g.auth.View()
	if !view.Enabled() {
		return c
	}
	if token, ok := bearerToken(ctx); ok {
		if id, ok := g.identify(ctx, token, view.Revision()); ok {
			c = withUser(c, view, id.User)
		}
		return c
	}
	if name, ok := commonName(ctx); ok && g.certNames {
		c = withUser(c, view, name)
	}
	return c
}

func withUser(c audit.Caller, view AuthView, user string) audit.Caller {
	tenant := spaceOf(view, user).Tenant()
	c.User, c.Tenant, c.Prefix, c.Moving = user, tenant.GetName(), string(tenant.GetPrefix()), tenant.GetImport() != nil
	return c
}

// auditedSteps records the writes that the lock and election services make for their callers.
type auditedSteps struct{ pb.KVClient }

func (a auditedSteps) Txn(ctx context.Context, r *pb.TxnRequest, opts ...grpc.CallOption) (*pb.TxnResponse, error) {
	resp, err := a.KVClient.Txn(ctx, r, opts...)
	if err == nil {
		audit.Step(ctx, r, resp)
	}
	return resp, err
}

func (a auditedSteps) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest, opts ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	resp, err := a.KVClient.DeleteRange(ctx, r, opts...)
	if err == nil {
		audit.Step(ctx, r, resp)
	}
	return resp, err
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
