package guard

import (
	"context"
	"errors"
	"time"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// This file ties a request to the state that has allowed it, and brings a state that is behind up to date (R9).
// The changes of other users restart no request.

// Permit returns what a request carries that the caller may make. A denial is confirmed with the view's
// plain permit instead. shared says that the request names a lease or a past revision: for a caller
// outside the tenants, each new tenant takes some of these.
func (g *Guard) Permit(c *Caller, shared bool) uint64 {
	if !c.unshared {
		return access.PersonalPermit(c.View.Permit(), c.User, shared && !c.InTenant())
	}
	return c.View.Permit()
}

// PermitFor is permit for a request of the KV service. That of an import ends with any change, such as a new attempt.
func (g *Guard) PermitFor(c *Caller, req *mvcc.Request, leases []int64) uint64 {
	if req.Import != nil {
		return c.View.Permit()
	}
	return g.Permit(c, len(leases) > 0 || tenant.NamesRevision(req))
}

// Outdated says whether there is a newer state than that on which the caller was
// checked, in which he might not be given what was read for him. A read that S was
// not asked about is checked again then: what it found may have come after a change.
func (g *Guard) Outdated(c *Caller) bool {
	v := g.View()
	changed := v != c.View && (c.unshared || !v.SameAccess(c.View, c.User))
	return changed && (v.Enabled() || c.View.Enabled())
}

// Again says whether a request of the caller, which ended with err, is to be checked
// once more: there is a newer state than that on which it was. It waits for it.
func (g *Guard) Again(ctx context.Context, c *Caller, err error) bool {
	if !errors.Is(err, router.ErrStalePermit) {
		return false
	}
	g.stale.Add(1)
	if g.View() != c.View {
		return true
	}
	t := time.NewTimer(staleRetry)
	defer t.Stop()
	select {
	case <-g.Changed(c.View):
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// staleRetry is how long a request waits for the state of authentication that S has
// before it asks again: the cut that brings it is on its way.
const staleRetry = 20 * time.Millisecond

// authCatchUpTimeout bounds a call's wait for a newer auth state. The node's own copy then decides.
const authCatchUpTimeout = time.Second

// CatchUp waits until this node has the auth changes that any node has acknowledged.
func (g *Guard) CatchUp(ctx context.Context, r *router.Router) {
	ctx, cancel := context.WithTimeout(ctx, authCatchUpTimeout)
	defer cancel()
	for {
		c := Caller{View: g.View()}
		if _, err := r.Confirm(ctx, c.View.Permit()); !g.Again(ctx, &c, err) {
			return
		}
	}
}

// AwaitToken holds a call whose simple token is newer than this node's auth state, which may lack
// the password hash that verifies it. It asks the sequencer, so a forged revision costs one round trip.
func (g *Guard) AwaitToken(ctx context.Context, r *router.Router) {
	if view := g.View(); view.Enabled() {
		if token, ok := BearerToken(ctx); ok && auth.ClaimedRevision(auth.LocalToken(token)) > view.Revision() {
			g.CatchUp(ctx, r)
		}
	}
}
