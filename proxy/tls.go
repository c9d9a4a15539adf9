package proxy

import (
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

// showTLS fills http.Request.TLS, which net/http does only where no other protocol
// shares the listener.
func showTLS(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if state := tlsState(spill.ConnOf(r.Context())); state != nil {
			r.TLS = state
		}
		h.ServeHTTP(w, r)
	})
}
