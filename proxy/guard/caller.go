package guard

import (
	"context"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// Caller is who asks, as of one state of authentication.
type Caller struct {
	View AuthView
	auth.Identity
	// Space is how the caller sees the stored keys and leases in that state.
	Space tenant.Space
	// Move is the live move of the caller's tenant, or nil. Only the caller of a watcher has it.
	Move Move
	// shutOut: the tenant's fence rejects this call's reads too (R20).
	shutOut bool
	// unshared: the call must fail once there is a tenant (R19).
	unshared bool
}

// Who returns the caller; while authentication is off that is nobody, whatever token
// comes. The error is that of a token that is not good, or that of requireUnshared.
func (g *Guard) Who(ctx context.Context) (Caller, error) {
	c, named, err := g.recognize(ctx)
	if err != nil || !c.View.Enabled() {
		return c, g.Count(err)
	}
	if named {
		c.shutOut = shutOut(ctx, c.Space)
		g.noteConnection(ctx, c.User)
	}
	return requireUnshared(ctx, c)
}

// recognize finds the caller in the newest state, by its token or else by its certificate, and reports whether it has
// either. Unlike Who, it checks and counts nothing more.
func (g *Guard) recognize(ctx context.Context) (c Caller, named bool, _ error) {
	if c.View = g.View(); !c.View.Enabled() {
		return c, false, nil
	}
	if token, ok := BearerToken(ctx); ok {
		onStream := ctx.Value(streamTokenKey{}) != nil
		id, valid := g.Tokens.Identify(auth.LocalToken(token), c.View.Revision(), onStream)
		if !valid {
			return c, false, errInvalidToken
		}
		c.Identity = id
	} else if name, ok := origin.CommonName(ctx); ok && g.certNames {
		c.User, c.Revision = name, c.View.Revision()
	} else {
		return c, false, nil
	}
	c.Space = spaceOf(c.View, c.User)
	return c, true, nil
}

// BearerToken returns a call's token, if it has one.
func BearerToken(ctx context.Context) (string, bool) {
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)
	if len(values) == 0 {
		values = metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameSwagger)
	}
	if len(values) == 0 {
		return "", false
	}
	return strings.TrimPrefix(values[0], "Bearer "), true
}

// Authenticated says whether the caller is somebody, if authentication is on. A tenant's user also needs
// a current token, because an older JWT may be that of a deleted namesake.
func (g *Guard) Authenticated(ctx context.Context) (Caller, error) {
	c, err := g.Who(ctx)
	if err == nil && c.View.Enabled() && c.Revision == 0 && c.User == "" {
		return c, g.Count(errUserEmpty)
	}
	if t := c.Space.Tenant(); t != nil {
		return c, g.Count(c.MayRead(t.Prefix, nil))
	}
	return c, err
}

// Admin says whether the caller may do what is for root alone.
func (g *Guard) Admin(ctx context.Context) (Caller, error) {
	c, err := g.Who(ctx)
	if err != nil {
		return c, err
	}
	return c, g.Count(c.View.Admin(c.User))
}

// CallerAt returns a user with a current token in a state.
func CallerAt(v AuthView, user string) Caller {
	return Caller{View: v, Identity: auth.Identity{User: user, Revision: v.Revision()}, Space: spaceOf(v, user)}
}

// streamTokenKey marks the context of a stream whose token was valid when it began.
type streamTokenKey struct{}

// KeepToken returns the context for the requests of a stream whose token is valid now. That token then outlives a
// change of the cluster's secret: clientv3 never replaces the token of an open Watch stream, so all its later
// watches would fail.
func KeepToken(ctx context.Context) context.Context {
	return context.WithValue(ctx, streamTokenKey{}, true)
}

// AuditCaller says who makes a call and from where, by what the server has verified or seen
// itself. Unlike Who, it counts no refusal.
func (g *Guard) AuditCaller(ctx context.Context) audit.Caller {
	known, _, _ := g.recognize(ctx) // A bad token names nobody.
	c, tenant := origin.Of(ctx), known.Space.Tenant()
	c.User, c.Tenant, c.Prefix, c.Moving = known.User, tenant.GetName(), string(tenant.GetPrefix()), known.Closed()
	return c
}
