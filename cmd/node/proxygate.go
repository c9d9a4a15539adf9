package node

import (
	"context"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/peernet"
)

// proxyGate keeps standalone proxies from a member whose clients need a credential, unless its peer
// port demands one too. It covers every call and every message of a stream, because a proxy that
// joined before authentication was enabled could read replicas without the sequencer.
//
// It believes what a caller says of itself. Only peer certificates keep out other programs.
type proxyGate struct {
	// withoutLogins and withLogins are the refusals while authentication is off and on. Nil admits.
	withoutLogins, withLogins error
	auth                      *auth.Copy
	// patience is how long a call waits for this member to learn whether authentication is on.
	patience time.Duration
	log      *zap.Logger
	warnings logging.Limiter
}

// proxyGateOptions returns the interceptors of the peer port's gate, or none if it would admit every proxy.
func (p *peering) proxyGateOptions() []grpc.ServerOption {
	cfg := &p.n.cfg.Config
	g := &proxyGate{
		withoutLogins: risk.Check(proxyRisks(cfg, false)...),
		withLogins:    risk.Check(proxyRisks(cfg, true)...),
		auth:          p.core.Auth,
		patience:      answerTimeout(cfg.ElectionTimeout),
		log:           p.n.log,
		warnings:      logging.Limiter{Interval: time.Minute},
	}
	if g.withLogins == nil {
		return nil
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(g.unary), grpc.ChainStreamInterceptor(g.stream)}
}

func (g *proxyGate) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if isOfProxy(ctx, info.FullMethod) {
		if err := g.admit(ctx, info.FullMethod); err != nil {
			return nil, err
		}
	}
	return handler(ctx, req)
}

func (g *proxyGate) stream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if !isOfProxy(s.Context(), info.FullMethod) {
		return handler(srv, s)
	}
	if err := g.admit(s.Context(), info.FullMethod); err != nil {
		return err
	}
	return handler(srv, gatedStream{s, g})
}

// isOfProxy reports whether a call comes from a standalone proxy. One that still looks for its cluster
// has a plain connection, on which it calls only the service Proxies. A node that calls Discover
// names no ID either, but it is about to join or to force a new cluster, and learns only the members.
func isOfProxy(ctx context.Context, method string) bool {
	if method == placementpb.Nodes_Discover_FullMethodName {
		return false
	}
	if caller, ok := peer.FromContext(ctx); ok {
		if _, ok := caller.Addr.(peernet.ProxyAddr); ok {
			return true
		}
	}
	return strings.HasPrefix(method, "/"+placementpb.Proxies_ServiceDesc.ServiceName+"/")
}

// admit returns why a proxy's call is refused, or nil. Until this member knows whether authentication
// is on, it answers only the calls that reveal no data.
func (g *proxyGate) admit(ctx context.Context, method string) error {
	switch method {
	case placementpb.Proxies_Describe_FullMethodName, placementpb.Nodes_Introduce_FullMethodName, placementpb.Availability_Outages_FullMethodName:
		return g.check()
	}
	if background.Closed(g.auth.WhenKnown()) {
		return g.check() // The usual case needs no timer.
	}
	select {
	case <-g.auth.WhenKnown():
		return g.check()
	case <-time.After(g.patience):
		return status.Error(codes.Unavailable, "this member has not heard from a sequencer since it started")
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// check returns the refusal for the current state of authentication, or nil.
func (g *proxyGate) check() error {
	refusal := g.withoutLogins
	if g.auth.View().Enabled() {
		refusal = g.withLogins
	}
	if refusal != nil && g.warnings.Allow("refused", time.Now()) {
		g.log.Warn("refused a standalone proxy", zap.Error(refusal))
	}
	return refusal
}

// gatedStream is a proxy's stream, which fails at its first message after the gate has closed.
type gatedStream struct {
	grpc.ServerStream
	gate *proxyGate
}

func (s gatedStream) SendMsg(m any) error {
	if err := s.gate.check(); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}

func (s gatedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	return s.gate.check()
}
