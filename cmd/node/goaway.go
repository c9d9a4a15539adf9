package node

import (
	"context"
	"crypto/tls"
	"math"
	"net"
	"sync"

	"golang.org/x/net/http2"

	"github.com/hawser-kv/hawser/proxy"
)

// goAwayListener wraps a result of newSecureListener, and asks an HTTP/2 client to reconnect when its authority is no longer trusted.
// A client that has a new certificate then loses no call. gRPC's server can only ask all its clients at once.
type goAwayListener struct{ net.Listener }

func (l goAwayListener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &goAwayConn{Conn: accepted.(*tls.Conn)}
	if state := c.ConnectionState(); state.NegotiatedProtocol != "h2" || len(state.PeerCertificates) == 0 {
		return accepted, nil
	}
	context.AfterFunc(c.NetConn().(*securedConn).trusted, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.due = true
		c.sendIfDue()
	})
	return c, nil
}

// goAwayConn follows the frames that a server writes, to put a GOAWAY between two of them.
type goAwayConn struct {
	*tls.Conn
	mu  sync.Mutex
	due bool
	// header is what has been written of the next frame's, and payload what remains of the last frame.
	header  []byte
	payload int
	// mayFollow is false before the server's settings, and within a block of headers.
	mayFollow bool
}

var _ proxy.SecureConn = (*goAwayConn)(nil)

func (c *goAwayConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.sendIfDue()
	const headerBytes = 9
	for rest := p; len(rest) > 0; {
		skipped := min(c.payload, len(rest))
		taken := min(headerBytes-len(c.header), len(rest)-skipped)
		c.payload, c.header, rest = c.payload-skipped, append(c.header, rest[skipped:][:taken]...), rest[skipped+taken:]
		if h := c.header; len(h) == headerBytes {
			kind := http2.FrameType(h[3])
			c.mayFollow = kind != http2.FrameHeaders && kind != http2.FrameContinuation || http2.Flags(h[4]).Has(http2.FlagHeadersEndHeaders)
			c.payload, c.header = int(h[0])<<16|int(h[1])<<8|int(h[2]), h[:0]
		}
	}
	return c.Conn.Write(p)
}

func (c *goAwayConn) sendIfDue() {
	if c.due && c.mayFollow && c.payload+len(c.header) == 0 {
		c.due = false
		// The highest ID lets all streams go on. If the write fails, so does the server's next one.
		_ = http2.NewFramer(c.Conn, nil).WriteGoAway(math.MaxInt32, http2.ErrCodeNo, nil)
	}
}
