package sendlimit

import (
	"cmp"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// A socket may hold queueTime of the link, beyond two round trips.
	queueTime = 8 * time.Millisecond
	// With fewer than minSegments, a sender would wait for delayed acknowledgements.
	minSegments, minBuffer = 4, 6 << 10
	// Linux grants no more than maxBuffer by default, so a faster link is left to TCP.
	maxBuffer = 256 << 10
)

// limitedConn adjusts its send buffer at the first write after the link's rate has changed.
type limitedConn struct {
	*net.TCPConn
	raw     syscall.RawConn
	limiter *Limiter
	// buffer is the limit for rate, or 0.
	rate, buffer atomic.Int64
}

// Limit returns the connection to use in place of another. It ignores all but TCP.
func (l *Limiter) Limit(conn net.Conn) net.Conn {
	if tcp, ok := conn.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			// What is written next would otherwise wait behind megabytes, on a connection that is slow.
			_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxBuffer) })
			return &limitedConn{TCPConn: tcp, raw: raw, limiter: l}
		}
	}
	return conn
}

// Write sends separate records while the buffer is limited. The kernel checks the limit only when it
// begins a packet, and would let one that waits grow to 64 KiB.
func (c *limitedConn) Write(b []byte) (written int, failure error) {
	c.limiter.written.Add(int64(len(b)))
	if rate := c.limiter.fullRate.Load(); rate != c.rate.Swap(rate) {
		_ = c.raw.Control(func(fd uintptr) { c.buffer.Store(limitBuffer(int(fd), rate)) }) // the write fails too
	}
	record := int(c.buffer.Load() / 2)
	if record == 0 {
		return c.TCPConn.Write(b)
	}
	err := c.raw.Write(func(fd uintptr) (done bool) {
		for failure = nil; written < len(b) && (failure == nil || failure == unix.EINTR); {
			var n int
			n, failure = unix.SendmsgN(int(fd), b[written:min(written+record, len(b))], nil, nil, unix.MSG_EOR|unix.MSG_NOSIGNAL)
			written += n
		}
		return failure != unix.EAGAIN
	})
	return written, cmp.Or(err, failure)
}

// limitBuffer sizes a send buffer for a full link of some bytes per second. It returns the size, or 0 if it has
// left it to the kernel. It always does before Linux 5.14, where a limit could not be undone.
func limitBuffer(fd int, rate int64) (size int64) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0) != nil || rate == 0 {
		return 0
	}
	size = bufferFor(rate, time.Duration(info.Min_rtt)*time.Microsecond, int64(info.Snd_mss))
	if size > maxBuffer || unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, int(size/2)) != nil { // the kernel doubles it
		return 0
	}
	return size
}

func bufferFor(rate int64, roundTrip time.Duration, segmentBytes int64) int64 {
	return max(int64(float64(rate)*(2*roundTrip+queueTime).Seconds()), minSegments*segmentBytes, minBuffer)
}
