// Package sendlimit keeps the send buffers of a process's TCP sockets short while its link is full. It does
// not decide when that is, and does nothing except on Linux.
package sendlimit

import (
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// minPrune sockets are kept before the closed ones are looked for.
const minPrune = 128

// state is what the kernel says of a socket.
type state struct {
	// acked is a total.
	acked                uint64
	unsent, segmentBytes uint32
	minRTT               time.Duration
}

type socket struct {
	conn syscall.RawConn
	last state
	// buffer is the limit of its send buffer, or 0.
	buffer atomic.Int64
}

func (s *socket) closed() bool { return s.conn.Control(func(uintptr) {}) != nil }

// Limiter has the sockets of a process until they are closed. It is safe for concurrent use.
type Limiter struct {
	mu      sync.Mutex
	sockets []*socket
	// pruneAt is the length of sockets at which the closed ones are dropped.
	pruneAt int
	// remaining counts down from limitTicks after each queue.
	remaining int
	// rate estimates the bytes per second of the link while remaining is above 0. Otherwise it is 0.
	rate float64
}

// Watch adds a connection, and returns the one to use in its place. It ignores all but TCP.
func (l *Limiter) Watch(conn net.Conn) net.Conn {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return conn
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return conn
	}
	limitUnsent(raw, maxBuffer)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sockets) >= l.pruneAt {
		l.sockets = slices.DeleteFunc(l.sockets, (*socket).closed)
		l.pruneAt = 2*len(l.sockets) + minPrune
	}
	s := &socket{conn: raw}
	if l.rate > 0 {
		s.last = read(raw)
		s.limit(l.rate)
	}
	l.sockets = append(l.sockets, s)
	return limitedConn{tcp, s}
}

// Listen returns a listener whose connections are watched.
func (l *Limiter) Listen(inner net.Listener) net.Listener { return listener{inner, l} }

type listener struct {
	net.Listener
	limiter *Limiter
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.limiter.Watch(conn), nil
}

// Tick adjusts the limits, about once a second. queued says that the link had a standing queue in the elapsed time.
func (l *Limiter) Tick(elapsed time.Duration, queued bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	limited := l.remaining > 0
	if !limited && !queued {
		return
	}
	var sent uint64
	for _, s := range l.sockets {
		before := s.last.acked
		if s.last = read(s.conn); limited && s.last.acked > before { // The first tick only begins the count.
			sent += s.last.acked - before
		}
	}
	l.estimate(float64(sent)/elapsed.Seconds(), queued)
	for _, s := range l.sockets {
		s.limit(l.rate)
	}
}

// estimate takes the bytes per second of a tick.
func (l *Limiter) estimate(rate float64, queued bool) {
	l.remaining--
	switch {
	case queued:
		l.remaining, l.rate = limitTicks, max(l.rate/2, rate)
	case l.remaining > 0:
		l.rate = max(l.rate, rate)
	default:
		l.rate = 0
	}
}
