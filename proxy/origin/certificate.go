package origin

import (
	"context"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/proxy/gateway"
)

// gatewayHeader is in each call that a JSON gateway makes: its own certificate says
// nothing about who asked it.
const gatewayHeader = "grpcgateway-accept"

// CommonName returns the common name of the client's certificate, which may be empty.
// !ok: there is no certificate that says who asks.
func CommonName(ctx context.Context) (name string, ok bool) {
	if name, ok := ctx.Value(certNameKey{}).(string); ok {
		return name, true
	}
	p, ok := peer.FromContext(ctx)
	if !ok || len(metadata.ValueFromIncomingContext(ctx, gatewayHeader)) > 0 {
		return "", false
	}
	if names := metadata.ValueFromIncomingContext(ctx, certNameHeader); len(names) > 0 && Network(ctx) == Internal {
		return names[0], true
	}
	return certificateName(p)
}

// certificateName returns the common name of a peer's verified certificate, if it has one.
func certificateName(p *peer.Peer) (name string, ok bool) {
	tls, _ := p.AuthInfo.(credentials.TLSInfo)
	if len(tls.State.VerifiedChains) == 0 {
		return "", false
	}
	return tls.State.VerifiedChains[0][0].Subject.CommonName, true
}

// LacksCertificate reports whether a call has come over the network without a verified certificate. A Unix socket has the
// protection of its file.
func LacksCertificate(ctx context.Context) bool {
	if c, ok := ctx.Value(consoleClientKey{}).(gateway.Client); ok {
		return c.LacksCertificate
	}
	if network := Network(ctx); network != "tcp" {
		return network == Gateway && gateway.ClientOfCall(ctx).LacksCertificate
	}
	p, _ := peer.FromContext(ctx)
	_, verified := certificateName(p)
	return !verified
}

// certNameHeader has the common name of the caller's certificate. It is believed only on Internal.
const certNameHeader = "certificate-name-bin"

// certNameKey is of that name in the context of the console's calls.
type certNameKey struct{}

// AsCaller passes on who calls, as the metadata or the certificate says it.
func AsCaller(ctx context.Context) context.Context {
	if name, ok := CommonName(ctx); ok {
		ctx = metadata.AppendToOutgoingContext(ctx, certNameHeader, name)
	}
	for _, key := range []string{"token", "authorization"} {
		if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
			ctx = metadata.AppendToOutgoingContext(ctx, key, values[0])
		}
	}
	return ctx
}

// WithCommonName returns the context of a console's call whose client has a verified certificate with this name.
func WithCommonName(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, certNameKey{}, name)
}
