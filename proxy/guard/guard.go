// Package guard says who makes a call, and whether that caller may. It decides on the node's copy of the users, roles
// and tenants:
//
//   - caller.go identifies a caller by token or certificate, and connections.go lists and ends a user's connections.
//   - permissions.go and leases.go check requests. permits.go and grants.go keep those checks right on a node that lags.
//   - streams.go, watchaccess.go and watchowner.go end the streams and the watchers whose users lose their access.
//   - tenants.go, floors.go, fence.go and closed.go have the permissions that follow from the state of a tenant.
//
// It must never run a client's request. A request that it allows carries a permit, by which the sequencer rejects it
// if that state is outdated (R9).
package guard

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/auth"
)

// Guard says who asks, and whether he may (etcd/A11, etcd/A12). It checks requests on
// the node's state of authentication; what it allows carries that state's permit, and
// the sequencer refuses it if there is a newer one: then it is checked again.
type Guard struct {
	// Tokens are those that users get, and Sessions stand for them in the web console.
	Tokens   auth.Tokens
	Sessions *auth.Sessions

	auth         Auth
	connectionOf func(context.Context) Connection
	// certNames: who has no token and a certificate is the user of its common name
	// (etcd/A5).
	certNames bool

	// streams has the open *guardedStream as its keys. connections has an *adminpb.UserConnection for each userConnection.
	streams, connections sync.Map

	denied, stale atomic.Uint64
}

// New returns a guard over the node's state and its tokens. certNames lets the common names of client certificates
// stand for tokens. connectionOf returns the gRPC connection of a call, or nil.
func New(a Auth, tokens auth.Tokens, certNames bool, connectionOf func(context.Context) Connection) *Guard {
	return &Guard{Tokens: tokens, Sessions: auth.NewSessions(), auth: a, connectionOf: connectionOf, certNames: certNames}
}

// View returns the newest state that the node knows.
func (g *Guard) View() AuthView { return g.auth.View() }

// Changed returns a channel that is closed when the state is another than the view.
func (g *Guard) Changed(v AuthView) <-chan struct{} { return g.auth.Changed(v) }

// UseSecret replaces the cluster's secret, for tokens and the console's sessions. Calls must not overlap.
func (g *Guard) UseSecret(secret []byte) {
	g.Tokens.UseSecret(secret)
	g.Sessions.UseSecret(secret)
}

// KnowsByCertificate reports whether a certificate can stand for a token now.
func (g *Guard) KnowsByCertificate() bool { return g.certNames && g.View().Enabled() }

// Count notes a refusal.
func (g *Guard) Count(err error) error {
	if err != nil {
		g.denied.Add(1)
	}
	return err
}

// EndSession ends a login of the console on this server.
func (g *Guard) EndSession(id string) { g.Sessions.End(id) }

// SessionState returns what this server knows of one.
func (g *Guard) SessionState(c *adminpb.SessionCheck) adminpb.SessionState {
	return g.Sessions.State(c)
}

// Collect exports the metrics of authentication.
func (g *Guard) Collect(out logging.Samples) {
	v := g.View()
	out.Gauge("etcd_debugging_auth_revision", "The current revision of auth store.", float64(v.Revision()))
	out.Flag("hawser_auth_enabled", "1 if authentication is enabled.", v.Enabled())
	out.Counter("hawser_auth_refusals_total", "Requests rejected for a missing token, an invalid token or a lack of permission.", float64(g.denied.Load()))
	out.Counter("hawser_auth_rechecks_total", "Requests authorized again because users, roles or permissions changed while they ran.", float64(g.stale.Load()))
	out.Gauge("hawser_auth_tokens", "Simple tokens held by this server.", float64(g.Tokens.Len()))
}
