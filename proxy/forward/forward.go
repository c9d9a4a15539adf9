// Package forward has the gates that put etcd's API under the mode of a follower cluster: keys.go for the KV service,
// leases.go for the Lease service, auth.go for the Auth service, and withheld.go for anonymous clients. Package standby
// decides whether a call is served, forwarded, held or rejected; this one forwards it in its caller's name.
//
// It must never lend the follower's login to an unchecked request, or acknowledge an answer of the source that a
// promotion may have overtaken. See ../standby/DESIGN.md.
package forward

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Follower has a server's gates for a cluster that follows a source or is fenced. On a primary they pass every call on.
// The source checks the permissions of the callers, unless access.go does.
type Follower struct {
	*proxy.Config
	client  Client
	standby *standby.Gate
	tokens  certificateTokens
}

// New returns the gates of a server whose cluster's mode is in gate.
func New(c *proxy.Config, gate *standby.Gate) *Follower {
	return &Follower{Config: c, client: Client{c}, standby: gate}
}

// authRetry is how often a call that waits for the source's users is made again.
const authRetry = time.Second

// asCaller runs call in the caller's session at the source. If the source rejects a token of this
// follower because the users have changed, it asks for them, and holds the call until they arrive.
func (f *Follower) asCaller(ctx context.Context, source *standby.Source, call func(standby.Session) error) error {
	for began := time.Now(); ; {
		c, err := f.Guard.Who(ctx)
		if err != nil {
			return err
		}
		err = f.as(ctx, c, source, call)
		if !c.View.Enabled() && errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
			source.AuthOutdated(ctx, c.View.Revision()) // The source has turned authentication on.
		}
		if !errors.Is(err, errAuthBehind) || time.Since(began) > f.RequestTimeout {
			return err
		}
		source.AuthOutdated(ctx, c.Revision)
		select {
		case <-f.Guard.Changed(c.View):
		case <-time.After(authRetry):
		case <-ctx.Done():
			return err
		}
	}
}

// as runs call once, in the session of c.
func (f *Follower) as(ctx context.Context, c guard.Caller, source *standby.Source, call func(standby.Session) error) error {
	if c.User == "" && source.RefusesAnonymous() {
		if c.View.Enabled() {
			return rpctypes.ErrGRPCUserEmpty
		}
		if origin.LacksCertificate(ctx) {
			return errWithheld
		}
	}
	if token, ok := guard.BearerToken(ctx); ok {
		return call(source.As(token))
	}
	if c.User == "" || source.OwnLogin {
		return call(source.As(""))
	}
	return f.tokens.use(f.Guard.Tokens, c.Identity, func(token string) error { return call(source.As(token)) })
}

// call forwards a unary call of a follower's client.
func (f *Follower) call(ctx context.Context, source *standby.Source, method string, req proto.Message, resp proxy.Response) error {
	if err := f.authorize(ctx, source, req); err != nil {
		return err
	}
	return f.asCaller(ctx, source, func(s standby.Session) error { return f.client.Invoke(ctx, s, method, req, resp) })
}
