package proxy

import (
	"context"
	"errors"
	"net"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/hawser-kv/hawser/internal/background"
)

// errNotReady is the state of a node that has not joined its cluster since it started.
var errNotReady = errors.New("the node has not joined the cluster yet: check that a majority of the members is running and reachable")

// isReady reports whether the server may serve etcd's API (Config.Ready).
func (s *Server) isReady() bool { return background.Closed(s.cfg.Ready) }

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

// handshakeWhenReady delays the handshake of a gRPC connection until the server is ready. A
// client balances only over established connections, so it uses its other endpoints in the
// meantime. Connections that wait too long are closed, to leave room for probes.
func (d frontDoor) handshakeWhenReady(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	timeout := d.server.cfg.HeaderTimeout
	if err := d.server.awaitReady(context.Background(), timeout); err != nil {
		return nil, nil, err
	}
	_ = c.SetDeadline(time.Now().Add(timeout)) // for the rest of gRPC's handshake, which fails if this does
	shown, info := d.server.establish(c)
	return shown, info, nil
}
