package proxy

import (
	"io"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc/credentials"
)

// frontDoor is the first step of gRPC's handshake. It hands net/http the connections of Serve that are not those of a gRPC
// library. So gRPC accepts all connections, and each is examined on a goroutine of its own.
type frontDoor struct {
	credentials.TransportCredentials
	server *Server
}

func (d frontDoor) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	s := d.server
	arrived, ok := raw.(*arrival)
	if !ok {
		return d.handshakeWhenReady(raw)
	}
	if !s.arriving.enter() {
		return nil, nil, io.EOF
	}
	defer s.arriving.leave()
	c, protocol, err := s.sniff(arrived.Conn)
	if err != nil {
		return nil, nil, io.EOF // gRPC closes the connection, and logs nothing.
	}
	if protocol == onlyGRPC {
		return d.handshakeWhenReady(c)
	}
	arrived.dispatched = true
	_ = c.SetDeadline(time.Time{}) // If that fails, so does the next read.
	if protocol == http1 {
		serveConn(s.http, c)
	} else {
		s.serveShared(c)
	}
	return nil, nil, credentials.ErrConnDispatched
}

func (d frontDoor) Clone() credentials.TransportCredentials { return d }

// mixedListener marks the connections that may have any protocol.
type mixedListener struct{ net.Listener }

func (l mixedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &arrival{Conn: c}, nil
}

// arrival is a connection of a mixedListener.
type arrival struct {
	net.Conn
	// dispatched says that net/http has the connection.
	dispatched bool
}

// SetDeadline keeps gRPC from clearing the deadlines of net/http after the handshake.
func (a *arrival) SetDeadline(t time.Time) error {
	if a.dispatched {
		return nil
	}
	return a.Conn.SetDeadline(t)
}

// serveConn gives a connection to a server, or closes it if the server has stopped.
func serveConn(server *http.Server, c net.Conn) {
	l := &oneConn{Conn: c}
	_ = server.Serve(l) // It returns at the second Accept, and goes on serving the connection.
	if !l.accepted {
		_ = c.Close()
	}
}

// oneConn is a listener with one connection.
type oneConn struct {
	net.Conn
	accepted bool
}

func (l *oneConn) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.Conn, nil
}

func (l *oneConn) Close() error   { return nil }
func (l *oneConn) Addr() net.Addr { return l.LocalAddr() }
