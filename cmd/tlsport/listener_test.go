package tlsport

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

// TestSilentClientsAreDropped covers etcd/TL5 (CVE-2026-73500): 10,000 connections
// without a handshake keep nobody out, and are gone in time.
func TestSilentClientsAreDropped(t *testing.T) {
	ca := certificates.NewAuthority(t)
	pair := ca.Issue(t, "server", nil)
	loaded, err := tls.LoadX509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	as, now := ca.Client(t), time.Now()
	as.ServerName, as.Time = "localhost", func() time.Time { return now } // the bubble has another
	bubble.Test(t, func(t *testing.T) {
		const silent = 10_000
		pipes := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
		refused := make(chan error, silent)
		l := NewListener(pipes, certificates.Fixed{AsServer: &tls.Config{Certificates: []tls.Certificate{loaded}}}.Server, HandshakeTimeout, func(_ *tls.Conn, err error) { refused <- err })
		defer func() { _ = l.Close() }() // it never fails
		var ends []net.Conn
		for range silent {
			ends = append(ends, pipes.dial())
		}
		go func() { _, _ = io.Copy(io.Discard, tls.Client(pipes.dial(), as)) }() // it ends with the connection
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
		<-time.After(HandshakeTimeout)
		synctest.Wait()
		if len(refused) != silent {
			t.Errorf("%d of %d silent clients were refused in time", len(refused), silent)
		}
		for _, end := range ends {
			if _, err := end.Read(make([]byte, 1)); err != io.EOF {
				t.Fatalf("a silent client's connection: %v", err)
			}
		}
	})
}

// pipeListener accepts connections without a network.
type pipeListener struct {
	net.Listener
	conns  chan net.Conn
	closed chan struct{}
}

func (l *pipeListener) dial() net.Conn {
	ours, theirs := net.Pipe()
	l.conns <- theirs
	return ours
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	close(l.closed)
	return nil
}
