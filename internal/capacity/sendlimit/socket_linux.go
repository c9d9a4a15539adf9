package sendlimit

import (
	"cmp"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// read returns zeros for a socket that is closed.
func read(conn syscall.RawConn) state {
	var info *unix.TCPInfo
	var failure error
	err := conn.Control(func(fd uintptr) { info, failure = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
	if err != nil || failure != nil {
		return state{}
	}
	return state{acked: info.Bytes_acked, unsent: info.Notsent_bytes, segmentBytes: info.Snd_mss, minRTT: time.Duration(info.Min_rtt) * time.Microsecond}
}

// limitBuffer sets the size of the send buffer, or with 0 leaves it to the kernel again. It fails before
// Linux 5.14, where that could not be undone.
func limitBuffer(conn syscall.RawConn, size int) bool {
	var failure error
	err := conn.Control(func(fd uintptr) {
		if failure = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0); failure == nil && size > 0 {
			failure = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUF, size/2) // the kernel doubles it
		}
	})
	return err == nil && failure == nil
}

// limitUnsent bounds the bytes that a socket holds beyond those in flight.
func limitUnsent(conn syscall.RawConn, size int) {
	// Without it, a full link only takes longer to calm down.
	_ = conn.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, size) })
}

// writeRecord writes at least a part of b, to which the kernel appends no later bytes.
func writeRecord(conn syscall.RawConn, b []byte) (written int, _ error) {
	var failure error
	err := conn.Write(func(fd uintptr) (done bool) {
		for {
			written, failure = unix.SendmsgN(int(fd), b, nil, nil, unix.MSG_EOR|unix.MSG_NOSIGNAL)
			if failure != unix.EINTR {
				return failure != unix.EAGAIN
			}
		}
	})
	return written, cmp.Or(err, failure)
}
