package tlsport

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/hawser-kv/hawser/proxy/goaway"
)

// GoAwayListener wraps a result of NewListener, and asks an HTTP/2 client to reconnect when its authority is no longer trusted.
// A client that has a new certificate then loses no call. gRPC's server can only ask all its clients at once.
type GoAwayListener struct{ net.Listener }

func (l GoAwayListener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	conn := accepted.(*tls.Conn)
	if state := conn.ConnectionState(); state.NegotiatedProtocol != "h2" || len(state.PeerCertificates) == 0 {
		return accepted, nil
	}
	frames := goaway.NewWriter(conn)
	context.AfterFunc(conn.NetConn().(*securedConn).trusted, frames.Announce)
	return &goAwayConn{conn, frames}, nil
}

// goAwayConn is a connection that is written through frames.
type goAwayConn struct {
	*tls.Conn
	frames *goaway.Writer
}

func (c *goAwayConn) Write(p []byte) (int, error) { return c.frames.Write(p) }
