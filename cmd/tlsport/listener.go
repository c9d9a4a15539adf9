package tlsport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/range/peernet"
)

// HandshakeTimeout is how long a client may take for the TLS handshake, as in etcd.
const HandshakeTimeout = 10 * time.Second

// PeerHandshakeTimeout allows for all members connecting at once while they are short of CPU.
const PeerHandshakeTimeout = 40 * time.Second

// NewListener gives the connections of another listener when their TLS handshake is
// done, so that nobody waits for a client that is slow, or silent (etcd/TL5).
func NewListener(l net.Listener, secure func(net.Conn) *tls.Conn, timeout time.Duration, refused func(*tls.Conn, error)) net.Listener {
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

// LogRefusals returns what logs the failed TLS handshakes of a port. Who tries again and again is
// logged once an hour for each reason.
func LogRefusals(port string, log *zap.Logger) func(*tls.Conn, error) {
	limit := logging.Limiter{Interval: time.Hour} // by host and reason
	return func(c *tls.Conn, err error) {
		if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) {
			return // a probe of the port
		}
		reason := err
		if op := (*net.OpError)(nil); errors.As(err, &op) {
			reason = op.Err // without the client's port
		}
		host, _, _ := net.SplitHostPort(c.RemoteAddr().String()) // A Unix socket has none.
		if !limit.Allow(host+" "+reason.Error(), time.Now()) {
			return
		}
		fields := []zap.Field{zap.Stringer("remote-addr", c.RemoteAddr()), zap.Error(err)}
		if certificates := c.ConnectionState().PeerCertificates; len(certificates) > 0 {
			leaf := certificates[0]
			fields = append(fields, zap.Stringer("subject", leaf.Subject), zap.Stringers("ip-addresses", leaf.IPAddresses), zap.Strings("dns-names", leaf.DNSNames))
		}
		log.Warn("rejected connection on "+port+" endpoint", fields...)
	}
}
