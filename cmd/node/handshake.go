package node

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/hawser-kv/hawser/range/peernet"
)

// handshakeTimeout is how long a client may take for the TLS handshake, as in etcd.
const handshakeTimeout = 10 * time.Second

// peerHandshakeTimeout allows for all members connecting at once while they are short of CPU.
const peerHandshakeTimeout = 40 * time.Second

// newSecureListener gives the connections of another listener when their TLS handshake is
// done, so that nobody waits for a client that is slow, or silent (etcd/TL5).
func newSecureListener(l net.Listener, secure func(net.Conn) *tls.Conn, timeout time.Duration, refused func(*tls.Conn, error)) net.Listener {
	return peernet.Prepared(l, func(listening context.Context, raw net.Conn) net.Conn {
		ctx, cancel := context.WithTimeout(listening, timeout)
		defer cancel()
		c := secure(raw)
		err := c.HandshakeContext(ctx)
		if err == nil {
			return c
		}
		if listening.Err() == nil {
			refused(c, err)
		}
		_ = c.NetConn().Close() // nobody has it
		return nil
	})
}
