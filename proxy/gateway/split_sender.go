package gateway

import (
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

// server is one of the two that share a connection.
type server int

const (
	grpcServer server = iota
	httpServer
)

// closeDelay lets the client close a drained connection first, as gRPC does. A socket that is closed
// with unread input is reset, which can destroy the end of the last response.
const closeDelay = time.Second

var errNoWindow = errors.New("gateway: the client grants no window")

// sender writes the frames of both servers to the client, and knows when both have finished.
type sender struct {
	conn     net.Conn
	patience time.Duration
	// writing is held for each write, which is whole frames.
	writing sync.Mutex
	closed  chan struct{}
	// abort closes the connection at once.
	abort func() error

	mu struct {
		sync.Mutex
		// window is what the client still accepts. credit is what each server takes for that, and never less.
		window int64
		credit [2]int64
		// widened is closed when the window grows. It is nil unless a frame waits.
		widened chan struct{}
		// streams are the open ones of net/http, and last is its highest ever.
		streams map[uint32]bool
		last    uint32
		// final says that the client was told the last stream to be served, and graceful that no error caused it.
		final, graceful bool
		// grpcClosed says that gRPC has closed its side.
		grpcClosed bool
	}
}

func newSender(conn net.Conn, patience time.Duration) *sender {
	s := &sender{conn: conn, patience: patience, closed: make(chan struct{})}
	s.abort = sync.OnceValue(func() error {
		close(s.closed)
		return conn.Close()
	})
	s.mu.window = defaultWindow
	s.mu.credit = [2]int64{defaultWindow, defaultWindow}
	return s
}

// widen takes a grant of the client, and returns what a server must be granted to have the whole window.
func (s *sender) widen(bytes int64, to server) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.window += bytes
	if s.mu.widened != nil && bytes > 0 {
		close(s.mu.widened)
		s.mu.widened = nil
	}
	lacks := max(s.mu.window-s.mu.credit[to], 0)
	s.mu.credit[to] += lacks
	return lacks
}

// send writes a server's whole frames. It does not change them.
func (s *sender) send(from server, frames []byte) error {
	for len(frames) > 0 {
		now, later, widened := s.admit(from, frames)
		var err error
		if len(now) > 0 {
			s.writing.Lock()
			_, err = s.conn.Write(now)
			s.writing.Unlock()
		} else {
			err = s.await(widened)
		}
		if err != nil {
			return err
		}
		frames = later
	}
	return nil
}

// admit divides frames into those that fit the window and the rest. If nothing fits, it returns a channel to wait for.
func (s *sender) admit(from server, frames []byte) (now, later []byte, widened <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := 0
	for at < len(frames) {
		f := frame(frames[at:])
		if f.kind() == http2.FrameData {
			if int64(f.length()) > s.mu.window {
				break
			}
			s.spendLocked(from, int64(f.length()))
		} else if f.kind() == http2.FrameGoAway {
			frames = slices.Clone(frames)
			s.goAwayLocked(frames[at:])
		}
		at += f.size()
	}
	if at > 0 {
		return frames[:at], frames[at:], nil
	}
	if n := s.mu.window; n > 0 { // Neither server pads its data.
		s.spendLocked(from, n)
		f := frame(frames)
		now = appendFrame(nil, http2.FrameData, 0, f.stream(), f.payload()[:n])
		later = appendFrame(nil, http2.FrameData, f.flags(), f.stream(), f.payload()[n:])
		return now, append(later, frames[f.size():]...), nil
	}
	if s.mu.widened == nil {
		s.mu.widened = make(chan struct{})
	}
	return nil, frames, s.mu.widened
}

func (s *sender) spendLocked(from server, bytes int64) {
	s.mu.window -= bytes
	s.mu.credit[from] -= bytes
}

// goAwayLocked makes a GOAWAY of gRPC cover the streams of net/http, which the client would otherwise repeat.
func (s *sender) goAwayLocked(f frame) {
	last := uint31(f.payload())
	binary.BigEndian.PutUint32(f.payload(), max(last, s.mu.last))
	s.mu.final = s.mu.final || last != maxStreamID
	s.mu.graceful = http2.ErrCode(binary.BigEndian.Uint32(f.payload()[4:])) == http2.ErrCodeNo
}

// await gives up after a time, because gRPC stops reading, and so misses the grant, if its writes are blocked for long.
func (s *sender) await(widened <-chan struct{}) error {
	select {
	case <-widened:
		return nil
	case <-s.closed:
		return net.ErrClosed
	case <-time.After(s.patience):
		return errors.Join(errNoWindow, s.abort())
	}
}

// open notes a stream of net/http. It reports false if the client was told that the stream is not served.
func (s *sender) open(stream uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.final {
		return false
	}
	if s.mu.streams == nil {
		s.mu.streams = map[uint32]bool{}
	}
	s.mu.streams[stream] = true
	s.mu.last = max(s.mu.last, stream)
	return true
}

func (s *sender) isOpen(stream uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.streams[stream]
}

// end forgets a stream of net/http.
func (s *sender) end(stream uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.streams[stream] {
		delete(s.mu.streams, stream)
		s.closeIfDrainedLocked()
	}
}

// closeGRPC closes the connection. After a graceful shutdown, net/http's streams end first.
func (s *sender) closeGRPC() error {
	s.mu.Lock()
	lingers := s.mu.final && s.mu.graceful && s.mu.last > 0
	if lingers {
		s.mu.grpcClosed = true
		s.closeIfDrainedLocked()
	}
	s.mu.Unlock()
	if lingers {
		return nil
	}
	select {
	case <-s.closed:
		return net.ErrClosed
	default:
		return s.abort()
	}
}

func (s *sender) closeIfDrainedLocked() {
	if s.mu.grpcClosed && len(s.mu.streams) == 0 {
		time.AfterFunc(closeDelay, func() { _ = s.abort() })
	}
}
