package proxy

import (
	"context"
	"errors"
	"net"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/hawser-kv/hawser/proxy/gateway"
)

// errNotReady is the state of a node that has not joined its cluster since it started.
var errNotReady = errors.New("the node has not joined the cluster yet: check that a majority of the members is running and reachable")

// isReady reports whether the server may serve etcd's API (Config.Ready).
func (s *Server) isReady() bool {
	select {
	case <-s.cfg.Ready:
		return true
	default:
		return false
	}
}

// awaitReady waits at most limit for the server to be ready, or returns errNotReady.
func (s *Server) awaitReady(ctx context.Context, limit time.Duration) error {
	if s.isReady() {
		return nil
	}
	select {
	case <-s.cfg.Ready:
		return nil
	case <-time.After(limit):
	case <-ctx.Done():
	case <-s.draining:
	}
	return errNotReady
}

// heldUntilReady delays the handshake of gRPC connections until the server is ready. A
// client balances only over established connections, so it uses its other endpoints in the
// meantime. Connections that wait too long are closed, to leave room for probes. One
// that begins with a request other than a gRPC call, such as a probe, does not wait.
type heldUntilReady struct {
	credentials.TransportCredentials
	server *Server
}

func (h heldUntilReady) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if !h.server.isReady() {
		if err := h.hold(c); err != nil {
			return nil, nil, err
		}
	}
	return h.TransportCredentials.ServerHandshake(c)
}

func (h heldUntilReady) hold(c net.Conn) error {
	timeout := h.server.cfg.HeaderTimeout
	shared, ok := c.(*gateway.SplitConn)
	if !ok {
		return h.server.awaitReady(context.Background(), timeout)
	}
	waiting, end := context.WithCancel(context.Background())
	defer end()
	waited := make(chan error, 1)
	go func() {
		waited <- h.server.awaitReady(waiting, timeout)
		end()
	}()
	if !shared.BeginsWithHTTP(waiting) {
		if err := <-waited; err != nil {
			return err
		}
	}
	return c.SetDeadline(time.Now().Add(timeout)) // for the rest of gRPC's handshake
}

func (h heldUntilReady) Clone() credentials.TransportCredentials { return h }
