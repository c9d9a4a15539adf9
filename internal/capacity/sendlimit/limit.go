package sendlimit

import (
	"net"
	"time"
)

// Behind a shaper, TCP takes bursts for the speed of the link and overflows its queue. Connections
// with little to send then lose their packets, and wait for timeouts of half a second and more. So
// after a link was found full, each socket's send buffer is limited to a few milliseconds of it. The
// backlog stays in the process, and the connections share the link evenly.
const (
	// limitTicks is for how long the limit outlasts the queue.
	limitTicks = 60
	// A socket may hold queueTime of the link, beyond two round trips.
	queueTime = 8 * time.Millisecond
	// With fewer than minSegments, a sender would wait for delayed acknowledgements.
	minSegments, minBuffer = 4, 6 << 10
	// Linux grants no more than maxBuffer by default, so a faster link is left to TCP.
	maxBuffer = 256 << 10
)

// bufferFor returns the limit of a socket's send buffer on a link of some bytes per second, or 0 for none.
func bufferFor(s state, linkRate float64) int {
	size := max(int(linkRate*(2*s.minRTT+queueTime).Seconds()), minSegments*int(s.segmentBytes), minBuffer)
	if linkRate == 0 || size > maxBuffer {
		return 0
	}
	return size
}

// limit applies bufferFor.
func (s *socket) limit(linkRate float64) {
	if size := bufferFor(s.last, linkRate); int64(size) != s.buffer.Load() && limitBuffer(s.conn, size) {
		s.buffer.Store(int64(size))
	}
}

// limitedConn writes in separate pieces while its socket is limited. The kernel checks the limit only
// when it begins a packet, and would let one that waits grow to 64 KiB.
type limitedConn struct {
	*net.TCPConn
	socket *socket
}

func (c limitedConn) Write(b []byte) (written int, _ error) {
	size := int(c.socket.buffer.Load() / 2)
	if size == 0 {
		return c.TCPConn.Write(b)
	}
	for written < len(b) {
		n, err := writeRecord(c.socket.conn, b[written:min(written+size, len(b))])
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
