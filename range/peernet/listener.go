package peernet

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/internal/logging"
)

const (
	// helloTimeout is how long a new connection may stay silent. It outlasts a patient dialler.
	helloTimeout = 40 * time.Second
	// Pauses after a failed accept, and between two log lines about failures.
	minAcceptPause, maxAcceptPause = 5 * time.Millisecond, 250 * time.Millisecond
	acceptLogInterval              = time.Minute
)

// patientListener logs and retries the failures of another listener, until that is closed.
type patientListener struct {
	net.Listener
	log      *zap.Logger
	warnings logging.Limiter
}

// ProxyAddr is the remote address of a stream that a standalone proxy has opened.
type ProxyAddr struct{ net.Addr }

// Listen serves peers on inner, whose connections must be of type *tls.Conn if it uses TLS. The
// returned listener yields their streams, and plain HTTP/2 connections. Errors of inner, such as a
// lack of file descriptors, are logged and retried until it is closed.
func (n *Network) Listen(inner net.Listener) net.Listener {
	return &patientListener{Listener: Prepared(inner, n.serve), log: n.cfg.Logger, warnings: logging.Limiter{Interval: acceptLogInterval}}
}

func (l *patientListener) Accept() (net.Conn, error) {
	for pause := minAcceptPause; ; pause = expbackoff.NextPause(pause, minAcceptPause, maxAcceptPause) {
		conn, err := l.Listener.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) {
			return conn, err
		}
		if l.warnings.Allow("accept", time.Now()) {
			l.log.Warn("cannot accept connections from peers, retrying; check the limit on open files",
				zap.Stringer("address", l.Addr()), zap.Error(err))
		}
		time.Sleep(pause)
	}
}

// serve handles one connection, and returns the stream that it opens, or nil. It serves probes and relaying
// by itself. The dialling side reports failures.
func (n *Network) serve(ctx context.Context, conn net.Conn) net.Conn {
	defer closeWith(ctx, conn)()
	stream, err := n.dispatch(conn, 0)
	if err != nil {
		_ = conn.Close() // it is of no more use
		return nil
	}
	return stream
}

// dispatch reads the hello and acts on it. It returns a new stream; or neither a stream nor an
// error if a session has taken conn. via is the relay that has brought conn, or 0.
func (n *Network) dispatch(conn net.Conn, via uint64) (net.Conn, error) {
	h, plain, err := readHello(conn)
	switch {
	case err != nil:
		return nil, err
	case plain != nil:
		return plain, nil
	// The services on a stream decide whom they serve, and explain their refusals.
	case h.Purpose == purposeOpen:
		if err := n.checkTarget(conn, h); err != nil {
			return nil, err
		}
		return n.acceptSession(n.observeInbound(conn, h, via), h)
	case h.Purpose == purposeResume:
		return nil, n.resumeSession(n.observeInbound(conn, h, via), h)
	case h.Purpose == purposeRecall:
		return nil, errors.Join(n.answerRecall(conn, h), io.EOF)
	case via != 0:
		return nil, reply(conn, refusedPurpose)
	}
	from, err := n.caller(h)
	if err != nil || h.Cluster != n.cfg.ClusterID || h.Purpose != purposeRelay && h.To != n.cfg.NodeID {
		if h.Purpose == purposeProbe && h.Cluster != 0 {
			n.cfg.ProbedBy(h.Cluster, h.From)
		}
		return nil, reply(conn, refusedStranger)
	}
	switch h.Purpose {
	case purposeProbe, purposeProxyProbe:
		defer closeWith(n.cfg.TLS.Current(), conn)()
		return nil, n.answerProbes(from, conn)
	case purposeRelay:
		return nil, errors.Join(n.relay(from, conn, h), io.EOF)
	case purposeTunnel:
		if err := reply(conn, accepted); err != nil {
			return nil, err
		}
		if _, secure := conn.(*tls.Conn); secure {
			conn = n.cfg.TLS.Server(conn)
			stream, err := n.dispatch(conn, from.id)
			if err != nil {
				_ = conn.Close() // the caller knows only the outer connection
			}
			return stream, err
		}
		return n.dispatch(conn, from.id)
	}
	return nil, reply(conn, refusedPurpose)
}

// caller returns the member that has sent a hello. A standalone proxy has no ID, and may only probe
// and be relayed.
func (n *Network) caller(h hello) (*peer, error) {
	if h.From == 0 && (h.Purpose == purposeProxyProbe || h.Purpose == purposeRelay) {
		return &peer{ctx: n.ctx}, nil
	}
	return n.peer(h.From)
}

// readHello returns the connection's hello. If it begins with anything else, it is returned as plain.
func readHello(conn net.Conn) (h hello, plain net.Conn, err error) {
	if err := conn.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return h, nil, err
	}
	b := make([]byte, binary.Size(h))
	if _, err := io.ReadFull(conn, b[:len(magic)]); err != nil {
		return h, nil, err
	}
	if [len(magic)]byte(b) != magic {
		return h, &prefixedConn{Conn: conn, prefix: b[:len(magic)]}, conn.SetDeadline(time.Time{})
	}
	if _, err := io.ReadFull(conn, b[len(magic):]); err != nil {
		return h, nil, err
	}
	_, err = binary.Decode(b, binary.BigEndian, &h)
	return h, nil, errors.Join(err, conn.SetDeadline(time.Time{}))
}
