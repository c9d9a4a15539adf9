package proxy

import (
	"bufio"
	"context"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proxy/guard"
)

const (
	// maxReceiving is how many requests of one connection arrive side by side. A client interleaves
	// its uploads, so without a limit all of them would be buffered before admission saw the first.
	// The others hold at most a stream window each.
	maxReceiving = 16
	// A connection is stalled if it carries less than progressBytes in a time. For uploads that is
	// stalledUploads, and a request then takes no turn.
	progressBytes  = 16 << 10
	stalledUploads = time.Second
)

// connection is a client's address together with the state of its gRPC connection. Handlers find
// it as the address of their peer.
type connection struct {
	net.Addr
	id   uint64
	host string
	// address is Addr as text. It is empty for direct calls.
	address string

	conn net.Conn
	in   *bufio.Reader
	// open ends when the connection is closed.
	open   context.Context
	closed context.CancelFunc

	receiving chan struct{}
	// read and written are in bytes. Each request that has arrived adds progressBytes to read.
	read, written atomic.Uint64
}

func (c *connection) String() string {
	if c.address == "" {
		return c.Addr.String()
	}
	return c.address
}

// connectionOf returns nil for a call from within the process.
func connectionOf(ctx context.Context) *connection {
	if p, ok := peer.FromContext(ctx); ok {
		c, _ := p.Addr.(*connection)
		return c
	}
	return nil
}

// ConnectionOf returns the gRPC connection of a call as the guard sees it, or nil if the call has none.
func ConnectionOf(ctx context.Context) guard.Connection {
	if c := connectionOf(ctx); c != nil {
		return c
	}
	return nil
}

// IsDirect implements guard.Connection.
func (c *connection) IsDirect() bool { return c.address == "" }

// AfterClose implements guard.Connection.
func (c *connection) AfterClose(f func()) { context.AfterFunc(c.open, f) }

// Disconnect implements guard.Connection. TLS may wait for a client that does not read.
func (c *connection) Disconnect() { go c.conn.Close() }

// receive calls decode, which reads a request, when it is the request's turn.
func (c *connection) receive(ctx context.Context, decode func(any) error, request any) error {
	select {
	case c.receiving <- struct{}{}:
	default:
		if hasTurn, err := c.awaitTurn(ctx); err != nil {
			return err
		} else if !hasTurn {
			return decode(request)
		}
	}
	err := decode(request)
	c.read.Add(progressBytes)
	<-c.receiving
	return err
}

func (c *connection) awaitTurn(ctx context.Context) (hasTurn bool, err error) {
	timer := time.NewTimer(stalledUploads)
	defer timer.Stop()
	for {
		before := c.read.Load()
		select {
		case c.receiving <- struct{}{}:
			return true, nil
		case <-ctx.Done():
			return false, status.FromContextError(ctx.Err()).Err()
		case <-timer.C:
			if c.read.Load()-before < progressBytes {
				return false, nil
			}
			timer.Reset(stalledUploads)
		}
	}
}

// readBufferBytes is the size of gRPC's own read buffer by default.
const readBufferBytes = 32 << 10

// establish gives a connection that may carry gRPC its state, and a read buffer. It tells gRPC who the client is, by the
// certificate of the listener's handshake (etcd/A5).
func (s *Server) establish(conn net.Conn) (_ net.Conn, info credentials.AuthInfo) {
	c := &connection{Addr: conn.RemoteAddr(), conn: conn, id: s.lastConnection.Add(1), receiving: make(chan struct{}, maxReceiving)}
	c.in = bufio.NewReaderSize(conn, readBufferBytes)
	c.open, c.closed = context.WithCancel(context.Background())
	if c.Addr == nil {
		c.Addr = conn.LocalAddr()
	}
	c.address = c.Addr.String()
	var err error
	if c.host, _, err = net.SplitHostPort(c.address); err != nil {
		c.host = c.Network()
	}
	if state := tlsState(conn); state != nil {
		info = credentials.TLSInfo{State: *state, CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}
	}
	return addressed{conn, c}, info
}

type addressed struct {
	net.Conn
	state *connection
}

func (a addressed) RemoteAddr() net.Addr { return a.state }

func (a addressed) Close() error {
	a.state.closed()
	return a.Conn.Close()
}

func (a addressed) Read(b []byte) (int, error) {
	n, err := a.state.in.Read(b)
	a.state.read.Add(uint64(n))
	return n, err
}

func (a addressed) Write(b []byte) (int, error) {
	n, err := a.Conn.Write(b)
	a.state.written.Add(uint64(n))
	return n, err
}
