package node

import (
	"context"
	"crypto/tls"
	"net"
	"time"
)

// handshakeTimeout is how long a client may take for the TLS handshake, as in etcd.
const handshakeTimeout = 10 * time.Second

// peerHandshakeTimeout allows for all members connecting at once while they are short of CPU.
const peerHandshakeTimeout = 40 * time.Second

// secureListener gives the connections of another listener when their TLS handshake is
// done, so that nobody waits for a client that is slow, or silent (etcd/TL5).
type secureListener struct {
	net.Listener
	secure  func(net.Conn) *tls.Conn
	timeout time.Duration
	refused func(*tls.Conn, error)
	ready   chan accepted
	// ctx ends with Close, and with it the handshakes.
	ctx    context.Context
	cancel context.CancelFunc
}

type accepted struct {
	conn net.Conn
	err  error
}

func newSecureListener(l net.Listener, secure func(net.Conn) *tls.Conn, timeout time.Duration, refused func(*tls.Conn, error)) *secureListener {
	s := &secureListener{Listener: l, secure: secure, timeout: timeout, refused: refused, ready: make(chan accepted)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	go s.acceptAll()
	return s
}

func (s *secureListener) acceptAll() {
	for s.ctx.Err() == nil {
		c, err := s.Listener.Accept()
		if err != nil {
			s.give(accepted{err: err}) // whoever accepts knows what to do
			continue
		}
		go s.handshake(c)
	}
}

func (s *secureListener) handshake(raw net.Conn) {
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout)
	defer cancel()
	c := s.secure(raw)
	err := c.HandshakeContext(ctx)
	if err != nil && s.ctx.Err() == nil {
		s.refused(c, err)
	}
	if err != nil || !s.give(accepted{conn: c}) {
		_ = c.NetConn().Close() // nobody has it
	}
}

func (s *secureListener) give(a accepted) bool {
	select {
	case s.ready <- a:
		return true
	case <-s.ctx.Done():
		return false
	}
}

func (s *secureListener) Accept() (net.Conn, error) {
	select {
	case a := <-s.ready:
		return a.conn, a.err
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (s *secureListener) Close() error {
	s.cancel()
	return s.Listener.Close()
}
