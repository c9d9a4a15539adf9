// Package goaway asks an HTTP/2 client to leave a connection, without refusing the requests that it has already sent. This is
// the first step of a graceful shutdown (RFC 9113, section 6.8). net/http skips it, and gRPC takes it only for all connections at once.
package goaway

import (
	"io"
	"math"
	"sync"

	"golang.org/x/net/http2"
)

const headerBytes = 9

// Writer follows the frames that a server writes, to put a GOAWAY between two of them. It is safe for concurrent use.
type Writer struct {
	mu   sync.Mutex
	conn io.Writer
	// due is set by Announce. sent is set by any GOAWAY, because a later one must not name a higher stream.
	due, sent bool
	// header is what has been written of the next frame's header, and payload is what remains of the last frame.
	header  []byte
	payload int
	// mayFollow is false before the server's settings, and within a block of headers.
	mayFollow bool
}

// NewWriter returns the writer for a server that has not written to conn yet.
func NewWriter(conn io.Writer) *Writer { return &Writer{conn: conn} }

// Announce sends the GOAWAY now, or as soon as the protocol allows it. It waits for a write in progress.
func (w *Writer) Announce() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.due = true
	w.maybeSend()
}

func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.follow(p)
	n, err := w.conn.Write(p)
	if err == nil {
		w.maybeSend()
	}
	return n, err
}

// follow advances the position in the stream of frames by p.
func (w *Writer) follow(p []byte) {
	for len(p) > 0 {
		skipped := min(w.payload, len(p))
		w.payload -= skipped
		p = p[skipped:]

		taken := min(headerBytes-len(w.header), len(p))
		w.header = append(w.header, p[:taken]...)
		p = p[taken:]

		if h := w.header; len(h) == headerBytes {
			kind, flags := http2.FrameType(h[3]), http2.Flags(h[4])
			hasHeaders := kind == http2.FrameHeaders || kind == http2.FrameContinuation
			w.mayFollow = !hasHeaders || flags.Has(http2.FlagHeadersEndHeaders)
			w.sent = w.sent || kind == http2.FrameGoAway
			w.payload = int(h[0])<<16 | int(h[1])<<8 | int(h[2])
			w.header = h[:0]
		}
	}
}

func (w *Writer) maybeSend() {
	betweenFrames := w.payload == 0 && len(w.header) == 0
	if !w.due || w.sent || !w.mayFollow || !betweenFrames {
		return
	}
	w.sent = true
	// The highest ID lets all streams go on. If the write fails, so does the server's next one.
	_ = http2.NewFramer(w.conn, nil).WriteGoAway(math.MaxInt32, http2.ErrCodeNo, nil)
}
