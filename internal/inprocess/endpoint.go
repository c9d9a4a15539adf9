// Package inprocess connects gRPC clients to a server in their own process: by connections in
// memory, and for unary methods by direct calls. It must never skip an interceptor,
// or share a buffer with the caller.
package inprocess

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

const (
	// bufferBytes is what a connection buffers in each direction.
	bufferBytes = 256 << 10
	// domain ends the address of every Endpoint. DNS never resolves it (RFC 2606).
	domain = ".embedded.invalid:0"
)

var lastEndpoint atomic.Uint64

// Endpoint is a net.Listener without a socket.
type Endpoint struct {
	pipes   *bufconn.Listener
	address string
	direct
}

// NewEndpoint returns an endpoint whose address is unique in the process. Its server tells its clients by their network.
func NewEndpoint(network string) *Endpoint {
	return &Endpoint{
		pipes: bufconn.Listen(bufferBytes), address: fmt.Sprint("server", lastEndpoint.Add(1), domain),
		direct: direct{addr: addr(network), server: Server{Cancel: func() {}}, work: make(chan *call)},
	}
}

// URL is the endpoint as an etcd client takes it. Its scheme turns the client's TLS off.
func (e *Endpoint) URL() string { return "http://" + e.address }

// Dial is a gRPC dialer. It connects to e for its own address and for an empty one, and otherwise
// over the network, because maintenance calls name other members.
func (e *Endpoint) Dial(ctx context.Context, address string) (net.Conn, error) {
	if address == e.address || address == "" {
		return e.wrap(e.pipes.DialContext(ctx))
	}
	if strings.HasSuffix(address, domain) {
		return nil, fmt.Errorf("%s is another embedded server: use its own client", address)
	}
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(path, "//"))
	}
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// Accept implements net.Listener.
func (e *Endpoint) Accept() (net.Conn, error) { return e.wrap(e.pipes.Accept()) }

// Close rejects further connections and direct calls.
func (e *Endpoint) Close() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.closed = true
	return e.pipes.Close()
}

// Addr implements net.Listener. It is also the address of all clients.
func (e *Endpoint) Addr() net.Addr { return e.addr }

// Drain closes e, which may be nil, waits for its direct calls and ends their workers.
func (e *Endpoint) Drain() {
	if e != nil {
		_ = e.Close() // It never fails.
		e.calls.Wait()
		e.endWork.Do(func() { close(e.work) })
	}
}

// Stop is Drain, but cancels the calls.
func (e *Endpoint) Stop() {
	if e != nil {
		e.server.Cancel()
	}
	e.Drain()
}

// addr is the name of a network.
type addr string

func (a addr) Network() string { return string(a) }
func (a addr) String() string  { return string(a) }

type conn struct {
	net.Conn
	addr addr
}

func (e *Endpoint) wrap(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return conn{c, e.addr}, nil
}

func (c conn) RemoteAddr() net.Addr { return c.addr }

// Close also stops the timers of deadlines, which would keep the buffers alive.
func (c conn) Close() error { return errors.Join(c.Conn.Close(), c.SetDeadline(time.Time{})) }
