package proxy

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"github.com/hawser-kv/hawser/proxy/spill"
)

// tlsState returns what the TLS handshake of a connection found out; nil: it has none.
// Listeners give connections with the handshake done.
func tlsState(c net.Conn) *tls.ConnectionState {
	if shared, ok := c.(addressed); ok {
		c = shared.state.conn
	}
	if sniffed, ok := c.(*sniffedConn); ok {
		c = sniffed.Conn
	}
	secured, ok := c.(SecureConn)
	if !ok {
		return nil
	}
	state := secured.ConnectionState()
	return &state
}

// SecureConn is a *tls.Conn, or a listener's wrapper of one.
type SecureConn interface{ ConnectionState() tls.ConnectionState }

var _ SecureConn = (*tls.Conn)(nil)

// tlsKey is of the connection's state in the context of its HTTP requests.
type tlsKey struct{}

// withConn is the ConnContext of the HTTP servers.
func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(spill.WithConn(ctx, c), tlsKey{}, tlsState(c))
}

// showTLS fills http.Request.TLS, which net/http does only where no other protocol
// shares the listener.
func showTLS(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if state, _ := r.Context().Value(tlsKey{}).(*tls.ConnectionState); state != nil {
			r.TLS = state
		}
		h.ServeHTTP(w, r)
	})
}
