package proxy

import (
	"context"

	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/standby"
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

func (g *Guard) identify(ctx context.Context, token string, revision uint64) (auth.Identity, bool) {
	token = standby.LocalToken(token)
	if ctx.Value(streamTokenKey{}) != nil {
		return g.tokens.IdentifyOnStream(token, revision)
	}
	return g.tokens.Identify(token, revision)
}
