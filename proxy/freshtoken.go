package proxy

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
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

// freshTokens holds a call whose simple token is newer than this node's auth state, which may lack
// the password hash that verifies it. It asks the sequencer, so a forged revision costs one round trip.
type freshTokens struct {
	guard  *Guard
	router *router.Router
}

func (f freshTokens) await(ctx context.Context) {
	if view := f.guard.auth.View(); view.Enabled() {
		if token, ok := bearerToken(ctx); ok && auth.ClaimedRevision(standby.LocalToken(token)) > view.Revision() {
			f.guard.catchUp(ctx, f.router)
		}
	}
}

func (f freshTokens) unary(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		f.await(ctx)
		return next(ctx, req, info, handler)
	}
}

func (f freshTokens) stream(next grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	return func(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		f.await(ss.Context())
		return next(srv, ss, info, handler)
	}
}
