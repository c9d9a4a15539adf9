package node

import (
	"context"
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

// newProxyGate returns the gate of a member's peer port.
func newProxyGate(n *Node) *proxyGate {
	cfg := &n.cfg.Config
	return &proxyGate{
		withoutLogins: risk.Check(proxyRisks(cfg, false)...),
		withLogins:    risk.Check(proxyRisks(cfg, true)...),
		auth:          n.core.Auth,
		patience:      answerTimeout(cfg.ElectionTimeout),
		log:           n.log,
		warnings:      logging.Limiter{Interval: time.Minute},
	}
}

// covers reports whether a call comes from a standalone proxy that the gate might refuse. One that still looks for its cluster
// has a plain connection, on which it calls only the service Proxies. A node that calls Discover
// names no ID either, but it is about to join or to force a new cluster, and learns only the members.
func (g *proxyGate) covers(ctx context.Context, method string) bool {
	if g.withLogins == nil || method == placementpb.Nodes_Discover_FullMethodName {
		return false
	}
	if caller, ok := peer.FromContext(ctx); ok {
		if _, ok := caller.Addr.(peernet.ProxyAddr); ok {
			return true
		}
	}
	return isOf(&placementpb.Proxies_ServiceDesc, method)
}

// admit returns why a call is refused, or nil. Until this member knows whether authentication
// is on, it answers only those calls of a proxy that reveal no data.
func (g *proxyGate) admit(ctx context.Context, method string) error {
	if !g.covers(ctx, method) {
		return nil
	}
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
