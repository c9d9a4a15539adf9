package proxy

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/router"
)

// admitter passes the calls of gRPC handlers through admission.
type admitter struct {
	*Config
	// probes counts the health checks under way that have bypassed admission.
	probes *atomic.Int32
}

// maxProbes keeps a flood of what looks like health checks from bypassing admission.
const maxProbes = 256

// clientOf names a caller by user, by certificate or by host.
func clientOf(ctx context.Context, user string) mvcc.Client {
	client, conn := mvcc.Client{Principal: user}, connectionOf(ctx)
	if client.Principal == "" {
		client.Principal, _ = origin.CommonName(ctx)
	}
	switch {
	case conn != nil:
		if client.Connection = conn.id; client.Principal == "" {
			client.Principal = conn.host
		}
	case client.Principal == "":
		client.Principal = origin.Address(ctx)
	}
	return client
}

// streamClientKey is the key of a stream's admission.Holder in its context.
type streamClientKey struct{}

// beginStream returns the context for the requests of a stream. If its token is valid now, the stream keeps that
// token and its client.
func (c *Config) beginStream(ctx context.Context) context.Context {
	who, err := c.Guard.Who(ctx)
	if err != nil || who.User == "" {
		return ctx
	}
	return context.WithValue(guard.KeepToken(ctx), streamClientKey{}, holderOf(ctx, &who))
}

// holder returns whose share of the server's budgets a call uses. A stream keeps its client when its token expires.
func (c *Config) holder(ctx context.Context) admission.Holder {
	if client, ok := ctx.Value(streamClientKey{}).(admission.Holder); ok {
		return client
	}
	who, _ := c.Guard.Who(ctx) // The handler reports a bad token.
	return holderOf(ctx, &who)
}

// holderOf is holder for a known caller.
func holderOf(ctx context.Context, c *guard.Caller) admission.Holder {
	client := clientOf(ctx, c.Principal())
	method, _ := grpc.Method(ctx)
	return admission.Holder{
		Principal: client.Principal, Connection: client.Connection, Events: method == pb.Watch_Watch_FullMethodName,
		Tenant: c.InTenant(), AmongTenants: c.View.Tenants() != nil,
	}
}

// identify names the client of a call for the router.
func (g admitter) identify(ctx context.Context) admission.Holder {
	client := g.holder(ctx)
	client.Host = g.origin(ctx) == admission.InProcess
	return client
}

// pass is an admitted request of the KV service. The zero value is one that needed no admission.
type pass struct {
	ticket  *admission.Ticket
	scanner *admission.Scanner
	probes  *atomic.Int32
}

// bypass lets in a health check, or a delete of the Lock and Election services. Nothing repeats the delete
// for a waiter that has left, so a rejection would leave its key in the way of all others.
func (g admitter) bypass(ctx context.Context, req *mvcc.Request) (_ pass, ok bool) {
	if req.Range != nil && IsHealthProbe(req.Range) {
		if g.probes.Add(1) <= maxProbes {
			return pass{probes: g.probes}, true
		}
		g.probes.Add(-1)
	}
	return pass{}, req.DeleteRange != nil && origin.Network(ctx) == origin.Internal
}

// reserveKeys counts the memory of a request of the KV service that waits for another cluster or for the
// measurement of a quota. It takes no place in a window.
func (g admitter) reserveKeys(ctx context.Context, user string, req *mvcc.Request) (release func(), err error) {
	if p, ok := g.bypass(ctx, req); ok {
		return func() { p.leave(ctx, nil) }, nil
	}
	classified := *req // An earlier attempt may still read req.
	classified.Classify(clientOf(ctx, user))
	return g.reserve(ctx, admission.ForKeys(&classified))
}

// enterKeys classifies and admits a request of the KV service, and returns the context in which it runs.
func (g admitter) enterKeys(ctx context.Context, c *guard.Caller, req *mvcc.Request) (context.Context, pass, error) {
	req.Classify(clientOf(ctx, c.Principal()))
	if p, ok := g.bypass(ctx, req); ok {
		return ctx, p, nil
	}
	r := admission.ForKeys(req)
	r.Tenant = c.InTenant()
	t, err := g.enter(ctx, r)
	if err != nil || !r.MayScan() {
		return ctx, pass{ticket: t}, err
	}
	p := pass{ticket: t, scanner: t.Scanner(ctx)}
	if l := req.Range; l != nil {
		filters := l.MinModRevision|l.MaxModRevision|l.MinCreateRevision|l.MaxCreateRevision != 0
		ranks := l.Limit > 0 && l.SortTarget != pb.RangeRequest_KEY && l.SortOrder != pb.RangeRequest_NONE
		p.scanner.KeepsLittle = filters || ranks
	}
	return router.WithPacer(ctx, p.scanner), p, nil
}

// leave ends the request. res is nil if it failed.
func (p pass) leave(ctx context.Context, res *mvcc.Result) {
	if p.scanner != nil {
		p.scanner.Pause()
	}
	switch {
	case p.probes != nil:
		p.probes.Add(-1)
	case p.ticket == nil:
	case p.ticket.Lane() == admission.Read:
		p.ticket.Done(res != nil)
	case res == nil && ctx.Err() != nil:
		p.ticket.Abandon()
	default:
		p.ticket.Done(res != nil && res.Changes())
	}
}

// origin returns how near a caller is to the program that embeds the server, if any does.
func (c *Config) origin(ctx context.Context) admission.Origin {
	if c.Embedded == nil {
		return admission.Remote
	}
	conn := connectionOf(ctx)
	switch {
	case origin.Network(ctx) == origin.Internal:
		return admission.Local
	case conn == nil:
		return admission.Remote
	case conn.Network() == c.Embedded.Addr().Network():
		return admission.InProcess
	case conn.Network() == "unix" || net.ParseIP(conn.host).IsLoopback():
		return admission.Local
	}
	return admission.Remote
}

// reserve counts the memory of a request that waits for something else before admission.
func (c *Config) reserve(ctx context.Context, r admission.Request) (release func(), err error) {
	r.Origin = c.origin(ctx)
	return c.Admission.Reserve(r)
}

// enter waits until a request may start. The caller ends the ticket.
func (c *Config) enter(ctx context.Context, r admission.Request) (*admission.Ticket, error) {
	r.Origin = c.origin(ctx)
	if deadline, ok := ctx.Deadline(); ok {
		r.Patience = max(time.Until(deadline), time.Nanosecond)
	}
	t, err := c.Admission.Submit(r)
	if err != nil || t.Immediate() {
		return t, err
	}
	began := time.Now()
	err = t.Wait(ctx)
	stages.StopwatchFrom(ctx).Add(stages.StageQueue, time.Since(began))
	switch {
	case err == nil:
		return t, nil
	case r.Lane() == admission.Read || errors.Is(err, admission.ErrOverloaded):
		return nil, err
	case errors.Is(err, context.DeadlineExceeded):
		return nil, router.ErrTimeout
	}
	return nil, router.ErrCanceled
}

// ReserveCall returns the function that counts the memory of a call without keys while it waits outside admission.
func (c *Config) ReserveCall(ctx context.Context, lane admission.Lane) func() (release func(), err error) {
	return func() (func(), error) {
		who, _ := c.Guard.Who(ctx) // the handler reports a bad token
		return c.reserve(ctx, admission.ForLease(clientOf(ctx, who.Principal()), lane))
	}
}

// EnterCall admits a call without keys, such as one of the Lease service. The caller defers what it returns.
func (c *Config) EnterCall(ctx context.Context, lane admission.Lane) (leave func(err *error), _ error) {
	who, _ := c.Guard.Who(ctx) // the handler reports a bad token
	r := admission.ForLease(clientOf(ctx, who.Principal()), lane)
	method, _ := grpc.Method(ctx)
	r.Spared = method == pb.Lease_LeaseRevoke_FullMethodName // It releases the locks of a session.
	r.Heavy = method == pb.Lease_LeaseLeases_FullMethodName
	r.Tenant = who.InTenant()
	t, err := c.enter(ctx, r)
	if err != nil {
		return nil, ToGRPC(err)
	}
	return func(err *error) { t.Done(*err == nil) }, nil
}
