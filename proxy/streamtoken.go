package proxy

import (
	"context"
)

// streamTokenKey marks the context of a stream whose token was valid when it began. Its value is the client.
type streamTokenKey struct{}

// beginStream returns the context for the requests of a stream. A token that is valid now
// outlives a change of the cluster's secret on this stream: clientv3 never replaces the token
// of an open Watch stream, so all its later watches would fail.
func (g *Guard) beginStream(ctx context.Context) context.Context {
	c, err := g.who(ctx)
	if err != nil || c.User == "" {
		return ctx
	}
	return context.WithValue(ctx, streamTokenKey{}, c.client(ctx))
}
