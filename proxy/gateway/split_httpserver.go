package gateway

import (
	"math"
	"net"
	"net/http"
	"time"
)

// receiveWindow is never reached, because the client keeps to gRPC's windows.
const receiveWindow = 1 << 30

// HTTPServer serves the streams that are not gRPC's.
type HTTPServer struct{ server *http.Server }

// NewHTTPServer takes over a server that is not serving. One connection has at most maxStreams requests, and is
// closed if it takes nothing of a response for the time of patience.
func NewHTTPServer(server *http.Server, maxStreams uint32, patience time.Duration) *HTTPServer {
	server.Protocols = new(http.Protocols)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.HTTP2 = &http.HTTP2Config{
		MaxConcurrentStreams: int(min(maxStreams, math.MaxInt32)), MaxReceiveBufferPerConnection: receiveWindow, WriteByteTimeout: patience,
	}
	server.IdleTimeout = -1 // gRPC may have calls.
	return &HTTPServer{server}
}

// Close closes all split connections, now and later. A graceful shutdown is gRPC's.
func (s *HTTPServer) Close() { _ = s.server.Close() }

func (s *HTTPServer) serve(c *httpConn) {
	l := &oneConn{conn: c, addr: c.LocalAddr()}
	_ = s.server.Serve(l) // It returns at the second Accept, and goes on serving the connection.
	if l.conn != nil {
		_ = c.Close() // The server is closed.
	}
}

// oneConn is a listener with one connection.
type oneConn struct {
	conn net.Conn
	addr net.Addr
}

func (l *oneConn) Accept() (net.Conn, error) {
	c := l.conn
	if c == nil {
		return nil, net.ErrClosed
	}
	l.conn = nil
	return c, nil
}

func (l *oneConn) Close() error   { return nil }
func (l *oneConn) Addr() net.Addr { return l.addr }

// httpConn is net/http's end of the pipe.
type httpConn struct {
	net.Conn
	client net.Conn
	abort  func() error
}

func (c *httpConn) LocalAddr() net.Addr  { return c.client.LocalAddr() }
func (c *httpConn) RemoteAddr() net.Addr { return c.client.RemoteAddr() }
func (c *httpConn) Close() error         { return c.abort() }

// SplitClient returns the client's connection for either side of it, and any other connection itself.
func SplitClient(c net.Conn) net.Conn {
	switch side := c.(type) {
	case *SplitConn:
		return side.Conn
	case *httpConn:
		return side.client
	}
	return c
}
