// Package origin says where a call has come from: its network, its address and its client certificate. A call may
// arrive on a socket, through the JSON gateway, from the web console, or from the server's own Lock and Election services.
//
// It must never believe a header that a client could have set, or decide a permission.
package origin

import (
	"context"
	"net/http"
	"strings"

	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/gateway"
)

// Gateway and Internal are the networks of the calls that the server makes to its own services: for the JSON gateway's clients, and all others.
const Gateway, Internal = "gateway", "internal"

// Network returns the network over which a call has come, or "".
func Network(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		return p.Addr.Network()
	}
	return ""
}

// Address returns where a request came from. The lock and election services are Internal.
func Address(ctx context.Context) string {
	switch Network(ctx) {
	case "":
		return "unknown"
	case "unix":
		return "unix"
	case Gateway:
		address := gateway.ClientOfCall(ctx).Address
		if port := strings.LastIndexByte(address, ':'); port >= 0 {
			return address[:port]
		}
		return address
	}
	p, _ := peer.FromContext(ctx)
	return p.Addr.String()
}

// consoleClientKey is the key of a gateway.Client in the context of a call that bypasses gRPC, as the console's do.
type consoleClientKey struct{}

// WithHTTPClient returns the context of a request, in which Of finds its sender.
func WithHTTPClient(r *http.Request) context.Context {
	return context.WithValue(r.Context(), consoleClientKey{}, gateway.ClientOf(r))
}

// Of returns the connection of a call.
func Of(ctx context.Context) audit.Caller {
	if c, ok := ctx.Value(consoleClientKey{}).(gateway.Client); ok {
		return audit.Caller{Remote: c.Address, Certificate: c.CommonName, Via: "console"}
	}
	if Network(ctx) == Gateway {
		c := gateway.ClientOfCall(ctx)
		return audit.Caller{Remote: c.Address, Certificate: c.CommonName, Via: "gateway"}
	}
	c := audit.Caller{Remote: Address(ctx)}
	if p, ok := peer.FromContext(ctx); ok {
		c.Certificate, _ = certificateName(p)
	}
	return c
}
