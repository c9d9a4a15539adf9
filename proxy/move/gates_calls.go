package move

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Compaction has the source of a moving tenant compact.
func (g *Gates) Compaction(ctx context.Context, k proxy.KeyCall) proxy.KeyOutcome {
	call := movingCall{writes: true, reserve: func() (func(), error) { return k.Reserve(ctx) }}
	k.Compaction.Response = &pb.CompactionResponse{}
	forwarded, err := g.moveUnary(ctx, call, pb.KV_Compact_FullMethodName, k.Compaction.Request, k.Compaction.Response)
	if forwarded {
		return proxy.KeyOutcome{Err: err}
	}
	return k.Next(ctx)
}

// Lease has the source of a moving tenant answer a unary call of the Lease service.
func (g *Gates) Lease(ctx context.Context, lease proxy.LeaseCall, next proxy.LeaseHandler) (proxy.Response, error) {
	if !g.moves.Any() {
		return next(ctx, lease)
	}
	call := movingCall{writes: lease.Lane == admission.Write, reserve: g.ReserveCall(ctx, lease.Lane)}
	resp := lease.NewResponse()
	forwarded, err := g.moveUnary(ctx, call, lease.Method, lease.Request, resp)
	if forwarded {
		return resp, err
	}
	return next(ctx, lease)
}

// moveUnary is passMove for a call without keys.
func (g *Gates) moveUnary(ctx context.Context, call movingCall, method string, req proto.Message, resp proxy.Response) (forwarded bool, _ error) {
	c, _ := g.Guard.Who(ctx) // The handler reports a bad token.
	call.attempt = func(ctx context.Context, s standby.Session) error {
		return g.client.Invoke(ctx, s, method, withoutMarks(req), resp)
	}
	return g.passMove(ctx, &c, call)
}

// Renewal has the source of a moving tenant renew a lease.
func (g *Gates) Renewal(ctx context.Context, id int64, next proxy.RenewalHandler) (*pb.LeaseKeepAliveResponse, error) {
	if !g.moves.Any() {
		return next(ctx, id)
	}
	c, _ := g.Guard.Who(ctx) // The handler reports a bad token.
	var resp *pb.LeaseKeepAliveResponse
	renew := func(ctx context.Context, s standby.Session) (err error) {
		resp, err = g.client.Renew(ctx, s, id)
		return err
	}
	forwarded, err := g.passMove(ctx, &c, movingCall{writes: true, renews: true, attempt: renew})
	if forwarded {
		return resp, err
	}
	return next(ctx, id)
}

// Status gives the user of a moving tenant the source's revision, because a client may watch or compact at it.
func (g *Gates) Status(ctx context.Context, c *guard.Caller, resp *pb.StatusResponse) error {
	m := g.moveOf(c)
	if m == nil || !c.Closed() {
		return nil
	}
	revision, err := m.SourceRevision(ctx)
	resp.Header.Revision = revision
	if err != nil {
		resp.Errors = append(resp.Errors, "hawser: this server cannot reach the tenant's source")
	}
	return nil
}
