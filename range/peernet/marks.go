package peernet

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// A mark is a notice behind some segments, which the other end answers at once. So a session learns how long
// its bytes wait from end to end, whatever relays and buffers lie between. A mark carries the sender's clock,
// and the answer says how much later it has arrived than the fastest one.
const (
	markFlag   = 1 << 61
	answerFlag = 1 << 60
	// The time in milliseconds stands between the flags and the notice's delay.
	millisShift, millisBits = 32, 28

	// A mark follows markBytes, or bytes that have waited, but not within minMarkGap of the last. Any
	// write after maxMarkGap gets one, unless the session has only carried a few keepalives.
	markBytes, minMarkBytes = 16 << 10, 256
	minMarkGap, maxMarkGap  = 50 * time.Millisecond, 5 * time.Second
	// While bytes wait, a mark also follows every burstBytes. Buffers take a whole burst at once, and
	// the seconds in which it leaves would otherwise have no sample.
	burstBytes = 32 << 10
	// maxMarks may be unacknowledged.
	maxMarks = 256
	// A least time is forgotten after one to two times leastAge, because paths change and clocks drift.
	leastAge = 150 * time.Second
	// Few waits for the CPU are longer than cpuWaits usual ones.
	cpuWaits = 3
)

// meter is the node's monitor of its load. Its methods must not block.
type meter interface {
	// Delivered takes some bytes that have reached a peer, wait later than the fastest did, over a
	// path with a round trip. It reports whether that is a queue, or else whether the path has become longer.
	Delivered(peer uint64, bytes int, wait, roundTrip time.Duration) (waited, distance bool)
	// CPUWait returns how late this process usually reads what has arrived.
	CPUWait() time.Duration
	// LongestCPUWait returns how late it has lately been at worst.
	LongestCPUWait() time.Duration
}

// least is the lowest of some recent times.
type least struct {
	known             bool
	current, previous time.Duration
	since             time.Duration
}

// excess takes a time, and returns by how much it exceeds the lowest.
func (l *least) excess(now, d time.Duration) time.Duration {
	switch {
	case !l.known:
		*l = least{known: true, current: d, previous: d, since: now}
	case now-l.since >= leastAge:
		l.current, l.previous, l.since = d, l.current, now
	}
	l.current = min(l.current, d)
	return d - l.get()
}

func (l *least) get() time.Duration { return min(l.current, l.previous) }

type mark struct {
	// position is the end of the segments before it, of which bytes followed the previous mark.
	position uint64
	bytes    int
	sent     time.Duration
}

// marks is one end's part in the marks of both directions. All times are uptimes. It is safe
// for concurrent use.
type marks struct {
	// peer is 0 unless both ends are members. It and meter are immutable.
	meter meter
	peer  uint64

	mu sync.Mutex
	// last is the newest mark, and pending has those that are not acknowledged.
	last    mark
	pending []mark
	// unanswered counts the bytes whose marks are acknowledged. The newest of those took lateBy more than roundTrip.
	unanswered int
	lateBy     time.Duration
	roundTrip  least
	// waited is set if the last answer showed a queue.
	waited bool

	// transit is that of the other end's marks, plus the offset of the clocks. owed is the answer to send, or 0.
	transit least
	owed    atomic.Uint64
}

func millisField(d time.Duration) uint64 {
	return uint64(d.Milliseconds()) % (1 << millisBits) << millisShift
}

func millisOf(notice uint64) time.Duration {
	return time.Duration(notice>>millisShift%(1<<millisBits)) * time.Millisecond
}

// next returns the mark that must follow the segments up to a position, or 0.
func (m *marks) next(now time.Duration, position uint64) (notice uint64) {
	if m.peer == 0 {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	bytes, gap := int(position-m.last.position), now-m.last.sent
	due := m.last.position == 0 || gap >= maxMarkGap && bytes >= minMarkBytes || gap >= minMarkGap && (bytes >= markBytes || m.waited)
	due = due || m.waited && bytes >= burstBytes
	if !due || len(m.pending) >= maxMarks {
		return 0
	}
	m.last = mark{position: position, bytes: bytes, sent: now}
	m.pending = append(m.pending, m.last)
	return markFlag | millisField(now)
}

// acknowledged takes the position up to which the other end has received.
func (m *marks) acknowledged(position uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.pending) > 0 && m.pending[0].position <= position {
		now, oldest := background.Uptime(), m.pending[0]
		m.pending = m.pending[1:]
		m.lateBy = m.roundTrip.excess(now, now-oldest.sent)
		m.unanswered += oldest.bytes
	}
}

// noticed takes a notice, and reports whether it needs an answer.
func (m *marks) noticed(notice uint64) (answer bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case notice&markFlag != 0:
		now := background.Uptime()
		wait := m.transit.excess(now, m.unwrap(now-millisOf(notice))) - cpuWaits*m.meter.CPUWait()
		m.owed.Store(answerFlag | millisField(max(wait, 0)))
		return true
	case notice&answerFlag != 0:
		if m.unanswered > 0 {
			// The round trip bounds what drifting clocks can add.
			var distance bool
			m.waited, distance = m.meter.Delivered(m.peer, m.unanswered, min(millisOf(notice), m.lateBy), m.roundTrip.get())
			if m.unanswered = 0; distance { // The newest round trip becomes the base.
				base := m.roundTrip.get() + m.lateBy
				m.roundTrip.current, m.roundTrip.previous, m.lateBy = base, base, 0
			}
		}
	}
	return false
}

// unwrap undoes the overflow of the other end's clock in a transit time.
func (m *marks) unwrap(transit time.Duration) time.Duration {
	const period = 1 << millisBits * time.Millisecond
	return transit - (transit - m.transit.get()).Round(period)
}

// takeAnswer returns the answer that is owed, or 0.
func (m *marks) takeAnswer() (notice uint64) { return m.owed.Swap(0) }

// moved forgets the times of the old carrier, since the new one may take a longer path.
func (m *marks) moved() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pending, m.unanswered, m.roundTrip, m.transit = nil, 0, least{}, least{}
}

// overdue returns by how much the oldest unacknowledged mark has exceeded the round trip.
func (m *marks) overdue() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.pending) == 0 {
		return 0
	}
	return max(background.Uptime()-m.pending[0].sent-m.roundTrip.get(), 0)
}

// Overdue returns for how long the bytes of a stream from Dial have now waited for their acknowledgement,
// beyond the best round trip.
func Overdue(stream net.Conn) time.Duration {
	if s, ok := stream.(*session); ok {
		return s.marks.overdue()
	}
	return 0
}
