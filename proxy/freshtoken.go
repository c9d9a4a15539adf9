package proxy

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
)

// authCatchUpTimeout bounds a call's wait for a newer auth state. The node's own copy then decides.
const authCatchUpTimeout = time.Second

// catchUp waits until this node has the auth changes that any node has acknowledged.
func (g *Guard) catchUp(ctx context.Context, r *router.Router) {
	ctx, cancel := context.WithTimeout(ctx, authCatchUpTimeout)
	defer cancel()
	for {
		c := caller{view: g.auth.View()}
		if _, err := r.Confirm(ctx, c.view.Permit()); !g.again(ctx, &c, err) {
			return
		}
	}
}

// awaitToken holds a call whose simple token is newer than this node's auth state, which may lack
// the password hash that verifies it. It asks the sequencer, so a forged revision costs one round trip.
func (c *Config) awaitToken(ctx context.Context) {
	if view := c.Guard.auth.View(); view.Enabled() {
		if token, ok := bearerToken(ctx); ok && auth.ClaimedRevision(auth.LocalToken(token)) > view.Revision() {
			c.Guard.catchUp(ctx, c.Router)
		}
	}
}
