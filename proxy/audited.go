package proxy

import (
	"context"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/console"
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
	for _, key := range [...]string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
			if id, ok := g.identify(ctx, strings.TrimPrefix(values[0], "Bearer "), view.Revision()); ok {
				c = withUser(c, view, id.User)
			}
			return c
		}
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

// consoleClientKey is the key of a gateway.Client in the context of a console's call.
type consoleClientKey struct{}

// origin returns the connection of a call.
func origin(ctx context.Context) audit.Caller {
	if c, ok := ctx.Value(consoleClientKey{}).(gateway.Client); ok {
		return audit.Caller{Remote: c.Address, Certificate: c.CommonName, Via: "console"}
	}
	p, ok := peer.FromContext(ctx)
	if ok && p.Addr != nil && p.Addr.Network() == inProcessNetwork {
		c := gateway.ClientOfCall(ctx)
		return audit.Caller{Remote: c.Address, Certificate: c.CommonName, Via: "gateway"}
	}
	c := audit.Caller{Remote: clientAddress(ctx)}
	if ok {
		if tls, ok := p.AuthInfo.(credentials.TLSInfo); ok && len(tls.State.VerifiedChains) > 0 {
			c.Certificate = tls.State.VerifiedChains[0][0].Subject.CommonName
		}
	}
	return c
}

// auditConsole adds the audit log to the console's calls, which bypass gRPC.
func (o *observers) auditConsole(cfg console.Config) console.Config {
	if o.audit == nil {
		return cfg
	}
	return console.Config{
		Admin: auditedAdmin{cfg.Admin, o.audit}, Auth: auditedLogin{cfg.Auth, o.audit},
		Overview: func(ctx context.Context, r *adminpb.RangeMapRequest) (*console.Overview, error) {
			return audited(ctx, o.audit, audit.ConsoleOverview, r, cfg.Overview)
		},
		Events: func(ctx context.Context, r *adminpb.ListEventsRequest) (*adminpb.ListEventsResponse, error) {
			return audited(ctx, o.audit, adminpb.Events_ListEvents_FullMethodName, r, cfg.Events)
		},
		Caller: func(r *http.Request) (context.Context, error) {
			return cfg.Caller(r.WithContext(context.WithValue(r.Context(), consoleClientKey{}, gateway.ClientOf(r))))
		},
	}
}

func audited[Req, Resp any](ctx context.Context, log *audit.Log, method string, req Req, call func(context.Context, Req) (Resp, error)) (resp Resp, err error) {
	_, err = log.Unary(ctx, method, req, func(ctx context.Context, _ any) (_ any, err error) {
		resp, err = call(ctx, req)
		return resp, err
	})
	return resp, err
}

type auditedLogin struct {
	pb.AuthServer
	log *audit.Log
}

func (a auditedLogin) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return audited(ctx, a.log, pb.Auth_Authenticate_FullMethodName, r, a.AuthServer.Authenticate)
}

type auditedAdmin struct {
	adminpb.AdminServer
	log *audit.Log
}

func (a auditedAdmin) Top(ctx context.Context, r *adminpb.TopRequest) (*adminpb.TopResponse, error) {
	return audited(ctx, a.log, adminpb.Admin_Top_FullMethodName, r, a.AdminServer.Top)
}

func (a auditedAdmin) HeatMap(ctx context.Context, r *adminpb.HeatMapRequest) (*adminpb.HeatMapResponse, error) {
	return audited(ctx, a.log, adminpb.Admin_HeatMap_FullMethodName, r, a.AdminServer.HeatMap)
}

func (a auditedAdmin) Usage(ctx context.Context, r *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
	return audited(ctx, a.log, adminpb.Admin_Usage_FullMethodName, r, a.AdminServer.Usage)
}
