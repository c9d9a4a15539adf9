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
	// LacksCertificate says that it has come over the network without a verified certificate.
	LacksCertificate bool
}

// ClientOf returns the sender of a request.
func ClientOf(r *http.Request) Client {
	c := Client{Address: r.RemoteAddr}
	if local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok && local.Network() == "unix" {
		c.Address = "unix"
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		c.CommonName = r.TLS.VerifiedChains[0][0].Subject.CommonName
	} else {
		c.LacksCertificate = c.Address != "unix"
	}
	return c
}

// clientKey is the metadata that holds a Client's three fields. They follow any values that the
// client has sent under that key.
const clientKey = "hawser-gateway-client-bin"

func describeClient(_ context.Context, r *http.Request) metadata.MD {
	c := ClientOf(r)
	return metadata.MD{clientKey: {c.Address, c.CommonName, strconv.FormatBool(c.LacksCertificate)}}
}

// ClientOfCall returns for whom a gateway makes a call. Other calls have none, unless their client has made one up,
// so trust the result only if the call is known to come from a gateway.
func ClientOfCall(ctx context.Context) Client {
	values := metadata.ValueFromIncomingContext(ctx, clientKey)
	if n := len(values); n >= 3 {
		return Client{Address: values[n-3], CommonName: values[n-2], LacksCertificate: values[n-1] == "true"}
	}
	return Client{}
}
