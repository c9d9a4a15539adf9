package proxy

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/hawser-kv/hawser/internal/background"
)

// protocol is what a connection may carry.
type protocol int

const (
	http1 protocol = iota
	// sharedHTTP2 may mix gRPC calls and other requests.
	sharedHTTP2
	onlyGRPC
)

const (
	// These are fixed by HTTP/2.
	frameHeaderBytes  = 9
	initialFrameBytes = 16 << 10
	initialTableBytes = 4 << 10
	settingsAck       = "\x00\x00\x00\x04\x01\x00\x00\x00\x00"
	// prefaceMethod tells HTTP/2 from a request of HTTP/1, which may be shorter than the whole preface.
	prefaceMethod = "PRI "
	// idlePings is how many pings sniff answers. gRPC enforces its limit on further ones.
	idlePings = 2
	// maxSettings is the most that net/http takes in a frame. About ten are defined.
	maxSettings = 100
)

// sniffedConn is a connection whose first bytes are read again.
type sniffedConn struct {
	net.Conn
	in *bufio.Reader
	// out takes what the server writes.
	out io.Writer
	// greeted says that sniff has exchanged settings with the client. The server that follows does so again, so
	// the first acknowledgement in each direction is one too many.
	greeted             atomic.Bool
	ackRead, ackWritten bool
	// toFrame is the number of bytes to read before the next frame, until ackRead.
	toFrame int
}

// sniff reads as much of a connection as tells its protocol. If the server stops meanwhile, it closes the connection, unless
// it has greeted the client. Then a request may be on its way, and the connection counts as shared, which suits any request.
func (s *Server) sniff(conn net.Conn) (*sniffedConn, protocol, error) {
	c := &sniffedConn{Conn: conn, out: conn, toFrame: len(http2.ClientPreface)}
	defer when(s.draining, func() {
		if !c.greeted.Load() {
			_ = conn.Close()
			return
		}
		// These fail only on a closed connection.
		_ = conn.SetReadDeadline(time.Now())
		_ = conn.SetWriteDeadline(time.Now().Add(crossingTime))
	})()
	var opening, frames bytes.Buffer
	c.in = bufio.NewReaderSize(io.MultiReader(&opening, &frames, conn), frameHeaderBytes)
	if _, err := io.CopyN(&opening, conn, int64(len(prefaceMethod))); err != nil || opening.String() != prefaceMethod {
		return c, http1, err
	}
	if _, err := io.CopyN(&opening, conn, int64(len(http2.ClientPreface)-len(prefaceMethod))); err != nil {
		return nil, 0, err
	}
	settings, p, err := s.sniffHTTP2(c, &frames)
	return c, p, errors.Join(err, http2.NewFramer(&opening, nil).WriteSettings(settings...))
}

// sniffHTTP2 reads what follows the preface. It returns the client's settings, and leaves the frames that it has not answered in unread.
//
// The first request does not tell a reverse proxy from the gRPC client behind it, but the settings do. They
// do not tell grpc-go from Node, but the first request does. A gRPC library sends that only once it has the server's settings.
func (s *Server) sniffHTTP2(c *sniffedConn, unread *bytes.Buffer) ([]http2.Setting, protocol, error) {
	framer := http2.NewFramer(c.Conn, io.TeeReader(io.LimitReader(c.Conn, maxHeaderBytes), unread))
	framer.SetMaxReadFrameSize(initialFrameBytes)
	framer.ReadMetaHeaders, framer.MaxHeaderListSize = hpack.NewDecoder(initialTableBytes, nil), maxHeaderBytes
	frame, err := framer.ReadFrame()
	first, ok := frame.(*http2.SettingsFrame)
	if !ok || first.IsAck() {
		return nil, 0, errors.Join(err, http2.ConnectionError(http2.ErrCodeProtocol))
	}
	unread.Reset()
	settings := updated(nil, first)
	if !mayBeGRPCLibrary(settings) {
		return settings, sharedHTTP2, nil
	}
	// If a write fails, so does the next read.
	greet := sync.OnceFunc(func() {
		_ = c.SetDeadline(time.Now().Add(s.cfg.KeepaliveInterval))
		var greeting bytes.Buffer
		_ = http2.NewFramer(&greeting, nil).WriteSettings(
			http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: s.cfg.MaxConcurrentStreams},
			http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: maxHeaderBytes})
		c.greeted.Store(true) // first, because the client may act on the greeting before Write returns
		_, _ = c.Conn.Write(append(greeting.Bytes(), settingsAck...))
	})
	defer when(s.cfg.Ready, greet)() // not earlier, for the reason of handshakeWhenReady
	for pings := 0; pings <= idlePings; {
		before := unread.Len()
		frame, err := framer.ReadFrame()
		if err != nil && !c.greeted.Load() {
			return nil, 0, err
		} else if err != nil && background.Closed(s.draining) {
			return settings, sharedHTTP2, nil
		} else if err != nil {
			break // gRPC pings an idle client, and answers a bad frame.
		}
		switch f := frame.(type) {
		case *http2.MetaHeadersFrame:
			if slices.ContainsFunc(f.Fields, namesGRPCLibrary) {
				return settings, onlyGRPC, nil
			}
			return settings, sharedHTTP2, nil
		case *http2.SettingsFrame:
			if !f.IsAck() {
				greet()
				settings, _ = updated(settings, f), framer.WriteSettingsAck()
				unread.Truncate(before)
			}
		case *http2.PingFrame:
			if pings++; pings <= idlePings && !f.IsAck() {
				greet()
				_ = framer.WritePing(true, f.Data)
				unread.Truncate(before)
			}
		}
	}
	return settings, onlyGRPC, nil
}

// updated returns settings with those of a frame.
func updated(settings []http2.Setting, f *http2.SettingsFrame) []http2.Setting {
	for i := 0; i < f.NumSettings() && len(settings) < maxSettings; i++ {
		next := f.Setting(i)
		settings = append(slices.DeleteFunc(settings, func(s http2.Setting) bool { return s.ID == next.ID }), next)
	}
	return settings
}

// mayBeGRPCLibrary reports whether a client's first settings are those of gRPC for C or Java, which allow the server
// no streams, or for Go or Node, which set at most two sizes. Reverse proxies, curl and browsers say more, mostly that they take no pushes.
func mayBeGRPCLibrary(settings []http2.Setting) bool {
	return slices.Contains(settings, http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 0}) ||
		!slices.ContainsFunc(settings, func(s http2.Setting) bool {
			return s.ID != http2.SettingInitialWindowSize && s.ID != http2.SettingMaxHeaderListSize
		})
}

func namesGRPCLibrary(f hpack.HeaderField) bool {
	return f.Name == "user-agent" && strings.Contains(f.Value, "grpc-")
}

// when calls f once event is closed, unless stop comes first. stop waits for a running f.
func when(event <-chan struct{}, f func()) (stop func()) {
	stopped := make(chan struct{})
	var waiting sync.WaitGroup
	waiting.Go(func() {
		select {
		case <-event:
			f()
		case <-stopped:
		}
	})
	return func() {
		close(stopped)
		waiting.Wait()
	}
}

// Read leaves out the acknowledgement of sniff's settings.
func (c *sniffedConn) Read(p []byte) (int, error) {
	if c.ackRead || !c.greeted.Load() {
		return c.in.Read(p)
	}
	if c.toFrame == 0 {
		h, err := c.in.Peek(frameHeaderBytes)
		if err != nil {
			return 0, err
		}
		if c.ackRead = string(h) == settingsAck; c.ackRead {
			_, _ = c.in.Discard(len(h)) // They are buffered.
			return c.in.Read(p)
		}
		c.toFrame = len(h) + (int(h[0])<<16 | int(h[1])<<8 | int(h[2]))
	}
	n, err := c.in.Read(p[:min(len(p), c.toFrame)])
	c.toFrame -= n
	return n, err
}

// Write leaves out the acknowledgement that sniff has sent. Both servers write theirs in one piece, before any response.
func (c *sniffedConn) Write(p []byte) (int, error) {
	if c.ackWritten || !c.greeted.Load() {
		return c.out.Write(p)
	}
	var before, after []byte
	before, after, c.ackWritten = bytes.Cut(p, []byte(settingsAck))
	if _, err := c.out.Write(slices.Concat(before, after)); err != nil {
		return 0, err
	}
	return len(p), nil
}
