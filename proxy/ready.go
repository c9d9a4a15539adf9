package proxy

import (
	"context"
	"errors"
	"net"
	"time"

	"google.golang.org/grpc/credentials"
)

// errNotReady is the state of a node that has not joined its cluster since it started.
var errNotReady = errors.New("the node has not joined the cluster yet: check that a majority of the members is running and reachable")

// isReady reports whether the server may serve etcd's API (Config.Ready).
func (s *Server) isReady() bool {
	select {
	case <-s.cfg.Ready:
		return true
	default:
		return s.cfg.Ready == nil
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
// meantime. Connections that wait too long are closed, to leave room for probes.
type heldUntilReady struct {
	credentials.TransportCredentials
	server *Server
}

func (h heldUntilReady) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if err := h.server.awaitReady(context.Background(), h.server.cfg.HeaderTimeout); err != nil {
		return nil, nil, err
	}
	return h.TransportCredentials.ServerHandshake(c)
}

func (h heldUntilReady) Clone() credentials.TransportCredentials { return h }
