package proxy

import (
	"bytes"
	"io"
	"net"
	"time"

	"golang.org/x/net/http2"
)

// WithoutGRPC wraps the listener of an http.Server that stands in for a Server, and takes HTTP/1 and unencrypted HTTP/2.
// A gRPC library gets an error in HTTP/1 instead of settings, so that it sends its calls to its other endpoints.
// A client has timeout to begin.
func WithoutGRPC(l net.Listener, timeout time.Duration) net.Listener {
	return webListener{l, timeout}
}

type webListener struct {
	net.Listener
	timeout time.Duration
}

func (l webListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	_ = c.SetReadDeadline(time.Now().Add(l.timeout)) // If that fails, so does the first read.
	return &webConn{Conn: c}, nil
}

// webConn hides TLS from net/http, and examines the connection at the first read.
type webConn struct {
	net.Conn
	in io.Reader
}

func (c *webConn) Read(p []byte) (int, error) {
	if c.in == nil {
		var opening bytes.Buffer
		c.in = io.MultiReader(&opening, c.Conn)
		if beginsLikeGRPC(io.TeeReader(c.Conn, &opening)) {
			opening.Reset()
			_, _ = io.WriteString(c.Conn, "HTTP/1.1 503 Service Unavailable\r\n\r\n") // The client fails either way.
			_ = c.Close()
		}
	}
	return c.in.Read(p)
}

func beginsLikeGRPC(r io.Reader) bool {
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(r, preface[:len(prefaceMethod)]); err != nil || !bytes.HasPrefix(preface, []byte(prefaceMethod)) {
		return false
	}
	_, _ = io.ReadFull(r, preface[len(prefaceMethod):]) // If that fails, so does the next read.
	framer := http2.NewFramer(nil, r)
	framer.SetMaxReadFrameSize(initialFrameBytes)
	frame, _ := framer.ReadFrame()
	first, ok := frame.(*http2.SettingsFrame)
	return ok && mayBeGRPCLibrary(updated(nil, first))
}
