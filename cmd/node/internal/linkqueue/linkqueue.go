// Package linkqueue tells whether what a process sends over TCP waits for its network link, and keeps
// that queue short. It asks the kernel, so a shortage of CPU does not look like a full link. It does
// nothing except on Linux.
package linkqueue

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// A socket is queued if its bytes wait for a round trip plus slack.
	slack = 5 * time.Millisecond
	// The link is queued if such sockets carry more than this share of the bytes, to two hosts at
	// least. With one host, its own link could be the slow one.
	queuedShare = 0.55
	// minBytes since the last sample make a socket active.
	minBytes = 4 << 10
	// A sample reads at most so many active sockets, and as many of the others in turn.
	socketsPerSample = 128
	// lately is for how many samples Lately holds.
	lately = 10
)

// state is what the kernel says of a socket.
type state struct {
	// acked bytes, the time with bytes to send, and that spent waiting for the receiver, are totals.
	acked                 uint64
	busy, receiverLimited time.Duration
	// unsent is in bytes, and unacked in segments of segmentBytes.
	unsent, unacked, segmentBytes uint32
	rtt, minRTT                   time.Duration
}

// queuedSince reports whether a socket that has carried bytes waits for the network. Neither a long
// round trip nor a receiver that does not read counts.
func (s state) queuedSince(before state, elapsed time.Duration) bool {
	if 2*(s.receiverLimited-before.receiverLimited) > s.busy-before.busy {
		return false
	}
	rate := float64(s.acked-before.acked) / elapsed.Seconds()
	wait := 0.0
	if s.busy-before.busy > elapsed*9/10 { // otherwise a burst may only wait for the window to open
		wait = float64(s.unsent) / rate
	}
	// Delayed acknowledgements lengthen the round trip too, but hold back two segments at most.
	if longer := (s.rtt - s.minRTT).Seconds(); s.unacked > 2 || rate*longer > 2*float64(s.segmentBytes) {
		wait += longer
	}
	return wait > (s.minRTT + slack).Seconds()
}

type socket struct {
	conn syscall.RawConn
	host netip.Addr
	last state
	at   time.Time
	// buffer is the limit of its send buffer, or 0.
	buffer atomic.Int64
}

func (s *socket) closed() bool { return s.conn.Control(func(uintptr) {}) != nil }

// Meter watches the sockets of a process until they are closed. It is safe for concurrent use.
type Meter struct {
	// remaining counts down from limitSamples after each queue.
	remaining atomic.Int32

	mu sync.Mutex
	// idle is a queue.
	active, idle []*socket
	// pruneAt is the length of idle at which its closed sockets are dropped.
	pruneAt int
	// rate estimates the bytes per second of the link while remaining is above 0. Otherwise it is 0.
	rate float64
}

// Watch adds a connection, and returns the one to use in its place. It ignores all but TCP.
func (m *Meter) Watch(conn net.Conn) net.Conn {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return conn
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return conn
	}
	limitUnsent(raw, maxBuffer)
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.idle) >= m.pruneAt {
		m.idle = slices.DeleteFunc(m.idle, (*socket).closed)
		m.pruneAt = 2*len(m.idle) + socketsPerSample
	}
	s := &socket{conn: raw, at: time.Now()}
	if remote, ok := tcp.RemoteAddr().(*net.TCPAddr); ok {
		s.host = remote.AddrPort().Addr().Unmap()
	}
	if m.rate > 0 {
		s.last, _ = read(raw)
		s.limit(m.rate)
	}
	m.idle = append(m.idle, s)
	return limitedConn{tcp, s}
}

// Listen returns a listener whose connections are watched.
func (m *Meter) Listen(l net.Listener) net.Listener { return listener{l, m} }

type listener struct {
	net.Listener
	meter *Meter
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.meter.Watch(conn), nil
}

// Sample reports whether the link has a queue now, and adjusts the limits. Call it about once a second.
func (m *Meter) Sample() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	turn := min(len(m.idle), socketsPerSample)
	due := append(m.active, m.idle[:turn]...)
	m.active, m.idle = nil, m.idle[turn:]
	var flows []flow
	now := time.Now()
	for _, s := range due {
		next, ok := read(s.conn)
		if !ok {
			continue
		}
		sent, elapsed := next.acked-s.last.acked, now.Sub(s.at)
		if sent > 0 && elapsed > 0 {
			flows = append(flows, flow{s.host, float64(sent) / elapsed.Seconds(), sent >= minBytes && next.queuedSince(s.last, elapsed)})
		}
		s.last, s.at = next, now
		if sent >= minBytes && len(m.active) < socketsPerSample {
			m.active = append(m.active, s)
		} else {
			m.idle = append(m.idle, s)
		}
	}
	full := m.judge(flows)
	for _, s := range due {
		s.limit(m.rate)
	}
	return full
}

// flow is what a socket has sent since the last sample, in bytes per second.
type flow struct {
	host   netip.Addr
	rate   float64
	queued bool
}

// judge reports whether the flows of a sample wait for the link, and updates the estimate of its rate.
func (m *Meter) judge(flows []flow) (full bool) {
	var all, queued float64
	hosts := map[netip.Addr]bool{}
	for _, f := range flows {
		all += f.rate
		if f.queued {
			queued += f.rate
			hosts[f.host] = true
		}
	}
	full = queued > queuedShare*all && len(hosts) > 1
	if full {
		m.remaining.Store(limitSamples)
	} else {
		m.remaining.Store(max(m.remaining.Load()-1, 0))
	}
	switch {
	case m.remaining.Load() == 0:
		m.rate = 0
	case full:
		m.rate = max(m.rate/2, all)
	default:
		m.rate = max(m.rate, all)
	}
	return full
}

// Lately reports whether one of the last ten samples found a queue. It takes no lock.
func (m *Meter) Lately() bool { return m.remaining.Load() > limitSamples-lately }
