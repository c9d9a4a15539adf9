package gateway

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// The code in split*.go lets gRPC's server and net/http's share one HTTP/2 connection.
//
// A reverse proxy sends gRPC calls and other requests on the same connection, in any order, and
// its handshake need not differ from that of a gRPC client. gRPC's own transport rejects other
// requests, and gRPC through net/http is slower and has none of the transport's limits. So gRPC
// owns every connection: its settings, the receive window, keepalive and shutdown. Bytes pass
// unchanged until a request is not a gRPC call. That splits the connection, and such streams
// go through a pipe to net/http.
//
// HTTP/2 has two kinds of state that all streams share:
//
//   - Header compression. The client's headers are decoded here, and after the split they are
//     encoded again without a table. So are net/http's, which leaves the client's table to gRPC.
//   - The connection's flow control. gRPC gets all DATA frames, and returns the credit even for
//     streams that it does not know. For sending, each server is granted the client's whole window,
//     and a frame waits here if the other has used it.

// SplitConfig is what the connections of a server share.
type SplitConfig struct {
	// HTTP serves the requests that are not gRPC calls.
	HTTP *HTTPServer
	// Ready reports whether gRPC may get the calls of a split connection. Until then HTTP gets them.
	Ready func() bool
	// MaxHeaderBytes is the size from which both servers reject a request's headers.
	MaxHeaderBytes int
	// Patience is how long a frame waits for the window that the other server has used.
	Patience time.Duration
}

// SplitConn is gRPC's side of a client's HTTP/2 connection. Its reads are buffered. They also feed net/http, so
// one goroutine must keep reading. One goroutine at a time may write.
type SplitConn struct {
	net.Conn
	cfg *SplitConfig
	out *sender

	// These belong to the reader.
	in *frameReader
	// unread is what gRPC gets next.
	unread      []byte
	pastPreface bool
	// streamWindow is the client's setting.
	streamWindow uint32
	// pipe leads to net/http. It and headers are nil until the split.
	pipe    net.Conn
	headers *headerWriter

	// table is the least size that the client has set for its compression table.
	table atomic.Uint32

	// unsent belongs to the writer, and is the start of a frame that gRPC has yet to complete.
	unsent []byte
}

// NewSplitConn takes a connection that begins with the preface of HTTP/2.
func NewSplitConn(client net.Conn, cfg *SplitConfig) *SplitConn {
	c := &SplitConn{
		Conn: client, cfg: cfg, out: newSender(client, cfg.Patience),
		in: newFrameReader(client, cfg.MaxHeaderBytes), streamWindow: defaultWindow,
	}
	c.table.Store(defaultTable)
	return c
}

// BeginsWithHTTP waits for the first request until ctx ends, and reports whether it is no gRPC call. It
// consumes nothing, and must precede the first Read. The caller sets the read deadline again afterwards.
func (c *SplitConn) BeginsWithHTTP(ctx context.Context) bool {
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		_ = c.SetReadDeadline(time.Unix(0, 1)) // If that fails, so does the read.
		close(interrupted)
	})
	defer func() {
		if !stop() {
			<-interrupted
		}
	}()
	var block []byte
	for at := len(http2.ClientPreface); ; {
		f, err := c.in.peek(at)
		if err != nil {
			return false
		}
		at += len(f)
		if f.kind() != http2.FrameHeaders && f.kind() != http2.FrameContinuation {
			continue
		}
		fragment, err := f.fragment()
		if err != nil {
			return false
		}
		block = append(block, fragment...)
		if !f.continues() {
			fields, err := hpack.NewDecoder(defaultTable, nil).DecodeFull(block)
			isRequest, isGRPC := classify(fields)
			return err == nil && isRequest && !isGRPC
		}
	}
}

// Read returns what is for gRPC, and meanwhile passes on what is for net/http.
func (c *SplitConn) Read(p []byte) (int, error) {
	for len(c.unread) == 0 {
		var err error
		c.unread, err = c.receive()
		if err != nil {
			c.unread = nil
			_ = c.out.abort() // The read's error says more.
			return 0, err
		}
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// receive handles the client's next frame, and returns what gRPC gets for it.
func (c *SplitConn) receive() ([]byte, error) {
	if !c.pastPreface {
		c.pastPreface = true
		preface, err := c.in.in.Peek(len(http2.ClientPreface))
		if err == nil {
			_, err = c.in.in.Discard(len(preface))
		}
		return preface, err
	}
	f, err := c.in.next()
	if err != nil {
		return nil, err
	}
	switch kind := f.kind(); {
	case kind == http2.FrameHeaders:
		return c.receiveHeaders(f)
	case kind == http2.FrameSettings && !f.has(http2.FlagSettingsAck):
		return f, c.receiveSettings(f)
	case kind == http2.FrameWindowUpdate && f.stream() == 0 && f.length() == 4:
		return c.receiveGrant(f)
	case c.pipe == nil:
		return f, nil
	case kind == http2.FramePing && !f.has(http2.FlagPingAck):
		// gRPC would take the pings of a client without calls for abuse.
		return nil, c.toHTTP(f)
	case !c.out.isOpen(f.stream()):
		return f, nil
	case kind == http2.FrameRSTStream:
		c.out.end(f.stream())
	}
	return f, c.toHTTP(f)
}

func (c *SplitConn) receiveHeaders(f frame) ([]byte, error) {
	isRequest, isGRPC := classify(c.in.fields)
	if c.pipe == nil {
		if isGRPC || !isRequest {
			return f, nil
		}
		if err := c.split(); err != nil {
			return nil, err
		}
	}
	plain := c.headers.encode(f, c.in.fields)
	switch {
	case isRequest && isGRPC && c.cfg.Ready():
		return plain, nil
	case isRequest && c.out.open(f.stream()), !isRequest && c.out.isOpen(f.stream()):
		return nil, c.toHTTP(plain)
	}
	return nil, nil
}

func (c *SplitConn) receiveSettings(f frame) error {
	for rest := f.payload(); len(rest) >= 6; rest = rest[6:] {
		value := binary.BigEndian.Uint32(rest[2:])
		switch http2.SettingID(binary.BigEndian.Uint16(rest)) {
		case http2.SettingInitialWindowSize:
			c.streamWindow = value
		case http2.SettingHeaderTableSize:
			c.table.Store(min(c.table.Load(), value))
		}
	}
	if c.pipe == nil {
		return nil
	}
	return c.toHTTP(c.settings())
}

// settings returns the frame with the client's settings that net/http needs.
func (c *SplitConn) settings() []byte {
	setting := binary.BigEndian.AppendUint16(nil, uint16(http2.SettingInitialWindowSize))
	return appendFrame(nil, http2.FrameSettings, 0, 0, binary.BigEndian.AppendUint32(setting, c.streamWindow))
}

// receiveGrant takes a WINDOW_UPDATE of the connection.
func (c *SplitConn) receiveGrant(f frame) ([]byte, error) {
	forGRPC := c.out.widen(int64(uint31(f.payload())), grpcServer)
	if c.pipe == nil {
		return f, nil
	}
	return windowUpdate(forGRPC), c.grantHTTP()
}

func (c *SplitConn) grantHTTP() error { return c.toHTTP(windowUpdate(c.out.widen(0, httpServer))) }

func (c *SplitConn) toHTTP(frames []byte) error {
	if len(frames) == 0 {
		return nil
	}
	_, err := c.pipe.Write(frames)
	return err
}

// split gives net/http its side of the connection.
func (c *SplitConn) split() error {
	ours, theirs := net.Pipe()
	c.pipe = ours
	c.headers = newHeaderWriter()
	c.cfg.HTTP.serve(&httpConn{Conn: theirs, client: c.Conn, abort: c.out.abort})
	go func() {
		<-c.out.closed
		_ = ours.Close() // A pipe's Close does not fail.
	}()
	go func() {
		for in, headers := newFrameReader(ours, c.cfg.MaxHeaderBytes), newHeaderWriter(); c.relay(in, headers) == nil; {
		}
		_ = c.out.abort() // Either side has ended.
	}()
	if err := c.toHTTP(append([]byte(http2.ClientPreface), c.settings()...)); err != nil {
		return err
	}
	return c.grantHTTP()
}

// relay sends the next frame of net/http, unless it concerns what gRPC owns.
func (c *SplitConn) relay(in *frameReader, headers *headerWriter) error {
	f, err := in.next()
	if err != nil {
		return err
	}
	kind := f.kind()
	switch {
	case kind == http2.FrameGoAway:
		return net.ErrClosed // It has found a protocol error.
	case kind == http2.FrameHeaders:
		if size := c.table.Load(); size < defaultTable {
			// The first headers after that setting must confirm it. gRPC's encoder has the same size.
			headers.encoder.SetMaxDynamicTableSize(size)
		}
		f = headers.encode(f, in.fields)
	case f.stream() == 0 && kind != http2.FramePing:
		return nil
	}
	err = c.out.send(httpServer, f)
	if kind == http2.FrameRSTStream || (kind == http2.FrameData || kind == http2.FrameHeaders) && f.has(http2.FlagDataEndStream) {
		c.out.end(f.stream())
	}
	return err
}

// Write sends the frames that p completes. gRPC flushes its buffer when that is full, even within a frame.
func (c *SplitConn) Write(p []byte) (int, error) {
	frames := p
	if len(c.unsent) > 0 {
		c.unsent = append(c.unsent, p...)
		frames = c.unsent
	}
	whole := wholeFrames(frames)
	if err := c.out.send(grpcServer, frames[:whole]); err != nil {
		return 0, err
	}
	c.unsent = append(c.unsent[:0], frames[whole:]...)
	if len(c.unsent) == 0 {
		c.unsent = nil
	}
	return len(p), nil
}

// Close closes the connection. After gRPC's graceful shutdown it first lets net/http's streams end,
// and Read fails only then.
func (c *SplitConn) Close() error { return c.out.closeGRPC() }
