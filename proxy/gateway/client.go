package gateway

import (
	"context"
	"net"
	"net/http"
	"strconv"

	"google.golang.org/grpc/metadata"
)

// Client is the other end of an HTTP connection. No header can change it.
type Client struct {
	// Address is a host and a port, or "unix".
	Address string
	// CommonName is that of a verified certificate, or empty.
	CommonName string
}

// ClientOf returns the sender of a request.
func ClientOf(r *http.Request) Client {
	c := Client{Address: r.RemoteAddr}
	if local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok && local.Network() == "unix" {
		c.Address = "unix"
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		c.CommonName = r.TLS.VerifiedChains[0][0].Subject.CommonName
	}
	return c
}

// clientKey is the metadata that holds a Client's two fields. They follow any values that the
// client has sent under that key.
const clientKey = "hawser-gateway-client-bin"

func describeClient(_ context.Context, r *http.Request) metadata.MD {
	c := ClientOf(r)
	return metadata.MD{clientKey: {c.Address, c.CommonName}, lacksCertificateKey: {strconv.FormatBool(LacksCertificate(r))}}
}

// lacksCertificateKey is the metadata that ends with the result of LacksCertificate.
const lacksCertificateKey = "hawser-gateway-lacks-certificate"

// LacksCertificate reports whether a request has come over the network without a verified certificate.
func LacksCertificate(r *http.Request) bool {
	return ClientOf(r).Address != "unix" && (r.TLS == nil || len(r.TLS.VerifiedChains) == 0)
}

// CallLacksCertificate is LacksCertificate for the request behind a gateway's call.
func CallLacksCertificate(ctx context.Context) bool {
	values := metadata.ValueFromIncomingContext(ctx, lacksCertificateKey)
	return len(values) > 0 && values[len(values)-1] == "true"
}

// ClientOfCall returns for whom a gateway makes a call. Other calls have none, unless their client has made one up,
// so trust the result only if the call is known to come from a gateway.
func ClientOfCall(ctx context.Context) Client {
	values := metadata.ValueFromIncomingContext(ctx, clientKey)
	if n := len(values); n >= 2 {
		return Client{Address: values[n-2], CommonName: values[n-1]}
	}
	return Client{}
}
