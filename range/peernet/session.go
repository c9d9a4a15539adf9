package peernet

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// sessionID is random, and known only to the two ends of a session.
type sessionID [16]byte

// A segment is a header and a payload. The header holds the segment's position in the sender's
// sequence of segments, the position up to which the sender has received, and the payload's length.
// Positions count bytes, headers included. A segment without payload only acknowledges, and may
// hold a notice (acks.go).
const (
	segmentHeader = 8 + 8 + 4
	maxPayload    = 32 << 10
	// ackAfter bytes are acknowledged even if there is nothing else to send.
	ackAfter = 128 << 10
	// maxUnacked is far above what HTTP/2 flow control lets a working peer leave unacknowledged.
	maxUnacked = 256 << 20
	// idleBuffer is the capacity that a send buffer may keep after a burst.
	idleBuffer = 1 << 20
	// A write below smallWrite, such as a ping, ends a burst. Within one, the buffer would grow again at once.
	smallWrite = 256
)

var errSegment = errors.New("peernet: the peer violated the session protocol")

// session is a byte stream that can move from one connection, its carrier, to another. Each end
// keeps what it has sent until it is acknowledged, and repeats it on the next carrier, so users see
// a move only as a delay. A carrier that fails while no move is under way ends the session: a dead
// process must be noticed at once. An expired deadline ends it, too.
type session struct {
	local, remote net.Addr
	// node is the other end, or 0 for a standalone proxy.
	node uint64
	// ctx ends with the session; its cause is the error of all later calls.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// received is this end's position in the other's sequence; reported is the last one sent, and
	// acked the last one that the other end has sent.
	received, reported, acked atomic.Uint64
	acking                    atomic.Bool
	// awaited is the position up to which this end expects a timely acknowledgement.
	awaited  atomic.Uint64
	dialler  bool
	acks     delayedAck
	watchdog watchdog
	marks    marks

	mu struct {
		sync.Mutex
		carrier                     *carrier
		moving                      chan struct{} // closed when the move ends; nil if there is none
		readDeadline, writeDeadline time.Time
	}
	in struct {
		sync.Mutex
		buffer, unread []byte
	}
	out struct {
		sync.Mutex
		segments []byte // from position base on
		base     uint64
	}
	end atomic.Uint64 // the position after the last segment
	// resumed orders the moves at the accepting end, and has the hello.Carrier of the last one.
	resumed struct {
		sync.Mutex
		carrier uint64
	}
}

type carrier struct {
	net.Conn
	reader *bufio.Reader
	sent   uint64 // guarded by session.out
	// number is the hello.Carrier that both ends know it by, 0 for the first.
	number uint64
	// silentTicks is how long the session has waited on it without a sign of life.
	silentTicks atomic.Int64
	// recalled: the accepting end has found it stalled.
	recalled atomic.Bool
}

func newCarrier(conn net.Conn, number uint64) *carrier {
	return &carrier{Conn: conn, number: number, reader: bufio.NewReaderSize(conn, maxPayload)}
}

func newSession(conn net.Conn, m meter) *session {
	s := &session{local: conn.LocalAddr(), remote: conn.RemoteAddr(), marks: marks{meter: m}}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.mu.carrier = newCarrier(conn, 0)
	s.acks.send = s.acknowledgeSoon
	return s
}

func (s *session) current() *carrier {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.carrier
}

// move makes conn the carrier if handshake succeeds, and closes it otherwise. The other end may
// close the old carrier during the handshake. Calls must not overlap.
func (s *session) move(conn net.Conn, number uint64, handshake func() error) error {
	moving := make(chan struct{})
	s.mu.Lock()
	s.mu.moving = moving
	s.mu.Unlock()

	err := handshake()

	s.mu.Lock()
	if err == nil {
		err = errors.Join(context.Cause(s.ctx), conn.SetReadDeadline(s.mu.readDeadline), conn.SetWriteDeadline(s.mu.writeDeadline))
	}
	unused := conn
	if err == nil {
		unused, s.mu.carrier = s.mu.carrier, newCarrier(conn, number)
	}
	s.mu.moving = nil
	s.mu.Unlock()
	close(moving)

	go unused.Close() // closing TLS writes, and may wait for a dead link
	if err == nil {
		s.marks.moved()
		go s.acknowledge() // repeats what the old carrier may have lost
	}
	return err
}

// failed handles an error of c. It returns nil if another carrier has taken over.
func (s *session) failed(c *carrier, err error) error {
	for s.ctx.Err() == nil {
		s.mu.Lock()
		current, moving := s.mu.carrier, s.mu.moving
		s.mu.Unlock()
		if current != c {
			return nil
		}
		if moving == nil {
			return s.fail(err)
		}
		select {
		case <-moving:
		case <-s.ctx.Done():
		}
	}
	return context.Cause(s.ctx)
}

// fail ends the session and returns the first reason for that.
func (s *session) fail(err error) error {
	s.cancel(err)
	_ = s.current().Close() // it may be closed already
	return context.Cause(s.ctx)
}

func (s *session) Close() error {
	_ = s.fail(net.ErrClosed) // the reason is for readers and writers
	return nil
}

func (s *session) Write(b []byte) (int, error) {
	s.out.Lock()
	defer s.out.Unlock()
	written := 0
	for payload := range slices.Chunk(b, maxPayload) {
		s.trim(len(b) < smallWrite)
		if len(s.out.segments) > maxUnacked {
			return written, s.fail(errSegment)
		}
		position := s.end.Load()
		s.awaited.Store(s.end.Add(uint64(segmentHeader + len(payload))))
		s.out.segments = append(s.appendHeader(s.out.segments, position, len(payload)), payload...)
		if err := s.flush(s.marks.next(background.Uptime(), s.end.Load())); err != nil {
			return written, err
		}
		written += len(payload)
	}
	return written, nil
}

// appendHeader appends a header that acknowledges all that was received. The caller holds s.out.
//
// The dialler waits for a segment that acknowledges new bytes, and notices if it or an earlier one is
// lost. So those need no timely acknowledgement, and a ping and its answer cause no third packet.
func (s *session) appendHeader(b []byte, position uint64, length int) []byte {
	s.acks.settle()
	received := s.received.Load()
	if s.reported.Swap(received) < received && !s.dialler {
		s.awaited.Store(0)
	}
	b = binary.BigEndian.AppendUint64(b, position)
	b = binary.BigEndian.AppendUint64(b, received)
	return binary.BigEndian.AppendUint32(b, uint32(length))
}

// trim drops acknowledged segments once they fill half of the buffer. With shrink, it also gives up
// a large buffer that is mostly empty.
func (s *session) trim(shrink bool) {
	out := &s.out
	done := int(s.acked.Load() - out.base)
	rest := out.segments[done:]
	if shrink && cap(out.segments) > max(idleBuffer, 8*len(rest)) {
		out.segments = nil
	} else if done < len(rest) {
		return
	}
	out.segments = append(out.segments[:0], rest...)
	out.base += uint64(done)
}

// flush sends the segments that the current carrier has not carried, and then a mark unless that is 0.
// The caller holds s.out.
func (s *session) flush(mark uint64) error {
	for s.ctx.Err() == nil {
		c := s.current()
		pending := s.out.segments[max(c.sent, s.acked.Load())-s.out.base:]
		if len(pending) == 0 {
			return nil
		}
		if mark != 0 { // It uses the spare capacity of the buffer, and is not kept.
			pending = s.appendHeader(pending, s.notice()|mark, 0)
		}
		_, err := c.Write(pending)
		if err == nil {
			c.sent = s.end.Load()
			return nil
		}
		mark = 0 // Its time would be wrong on the next carrier.
		if err := s.failed(c, err); err != nil {
			return err
		}
	}
	return context.Cause(s.ctx)
}

func (s *session) notice() uint64 { return noticeFlag | uint64(s.watchdog.ackDelay.Microseconds()) }

// acknowledge sends pending segments and an acknowledgement with this end's notice, which answers a mark if one has arrived.
func (s *session) acknowledge() {
	s.out.Lock()
	defer s.out.Unlock()
	s.acking.Store(false)
	// On a later carrier, the acknowledgement could overtake segments. Each move sends its own.
	c := s.current()
	if s.flush(0) != nil {
		return
	}
	notice := s.notice() | s.marks.takeAnswer()
	if !s.dialler && c.recalled.Swap(false) {
		notice |= recallFlag
	}
	_, _ = c.Write(s.appendHeader(nil, notice, 0)) // the reader sees a broken carrier, too
}

// acknowledgeSoon is acknowledge without waiting. The reader must not write: two ends that both
// wait to write would never read again.
func (s *session) acknowledgeSoon() {
	if !s.acking.Swap(true) {
		go s.acknowledge()
	}
}

func (s *session) Read(b []byte) (int, error) {
	s.in.Lock()
	defer s.in.Unlock()
	for len(s.in.unread) == 0 {
		c := s.current()
		if err := s.readSegment(c); errors.Is(err, errSegment) {
			return 0, s.fail(err)
		} else if err != nil {
			if err := s.failed(c, err); err != nil {
				return 0, err
			}
		}
	}
	n := copy(b, s.in.unread)
	s.in.unread = s.in.unread[n:]
	return n, nil
}

// readSegment reads one whole segment, and keeps its payload unless it is a repetition.
func (s *session) readSegment(c *carrier) error {
	header, err := c.reader.Peek(segmentHeader)
	if err != nil {
		return err
	}
	position, ack, length := binary.BigEndian.Uint64(header), binary.BigEndian.Uint64(header[8:]), binary.BigEndian.Uint32(header[16:])
	received := s.received.Load()
	if length > maxPayload || ack > s.end.Load() || length > 0 && position > received {
		return errSegment
	}
	size := segmentHeader + int(length)
	s.in.buffer = slices.Grow(s.in.buffer[:0], size)[:size]
	if err := s.fill(c, s.in.buffer); err != nil {
		return err
	}
	if length == 0 && position&noticeFlag != 0 {
		s.acks.delay.Store(int64(uint32(position)) * int64(time.Microsecond))
		if s.dialler && position&recallFlag != 0 {
			s.watchdog.recall(c)
		}
	}
	if length > 0 {
		if position == received {
			s.in.unread = s.in.buffer[segmentHeader:]
			if s.received.Add(uint64(size))-s.reported.Load() >= ackAfter {
				s.acknowledgeSoon()
			}
		}
		s.acks.owe()
	}
	if ack > s.acked.Load() {
		s.acked.Store(ack)
		c.silentTicks.Store(0)
		if s.dialler {
			s.acks.settle() // see appendHeader
		}
		s.marks.acknowledged(ack)
	}
	if length == 0 && position&noticeFlag != 0 && s.marks.noticed(position) {
		s.acknowledgeSoon()
	}
	return nil
}

// fill reads a segment. On a slow link that takes long, so each part is a sign of life and earns one.
func (s *session) fill(c *carrier, segment []byte) error {
	for {
		n, err := io.ReadAtLeast(c.reader, segment, 1)
		if err != nil {
			return err
		}
		c.silentTicks.Store(0)
		if segment = segment[n:]; len(segment) == 0 {
			return nil
		}
		s.acks.owe()
	}
}

func (s *session) LocalAddr() net.Addr  { return s.local }
func (s *session) RemoteAddr() net.Addr { return s.remote }

func (s *session) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

func (s *session) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.readDeadline = t
	return s.mu.carrier.SetReadDeadline(t)
}

func (s *session) SetWriteDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.writeDeadline = t
	return s.mu.carrier.SetWriteDeadline(t)
}
