package sendlimit

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestASocketThatCannotSendKeepsItsLimit(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	defer l.Close()
	dialled, err := net.Dial("tcp", l.Addr().String())
	must(err)
	defer dialled.Close()
	receiver, err := l.Accept()
	must(err)
	defer receiver.Close()
	must(dialled.(*net.TCPConn).SetWriteBuffer(4 << 20))
	var limiter Limiter
	limiter.fullRate.Store(1)
	conn := limiter.Limit(dialled).(*limitedConn)
	if _, err = conn.Write(nil); conn.buffer.Load() == 0 {
		t.Skip("the limit needs Linux 5.14:", err)
	}
	data := make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails

	must(conn.SetWriteDeadline(time.Now().Add(time.Second)))
	written, err := conn.Write(data)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("a write that nobody reads: %v", err)
	}
	var info *unix.TCPInfo
	must(conn.raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }))
	must(err)
	if limit := conn.buffer.Load(); int64(info.Notsent_bytes) > 2*limit {
		t.Errorf("%d bytes wait in a socket of %d", info.Notsent_bytes, limit)
	}
	limiter.Tick(time.Second, false)
	if _, _ = conn.Write(nil); conn.buffer.Load() != 0 {
		t.Error("the limit outlasts the full link")
	}
	must(conn.Close())
	received, err := io.ReadAll(receiver)
	must(err)
	if !bytes.Equal(received, data[:written]) {
		t.Errorf("the %d bytes received differ from the %d written", len(received), written)
	}
}

func TestLimitLeavesRoomForTheRoundTrip(t *testing.T) {
	for _, c := range []struct {
		rate      int64
		roundTrip time.Duration
		want      int64
	}{{1e5, 0, minBuffer}, {2e6, 0, 16_000}, {2e6, 20 * time.Millisecond, 96_000}} {
		if got := bufferFor(c.rate, c.roundTrip, 1448); got != c.want {
			t.Errorf("%d B/s at %s: %d, want %d", c.rate, c.roundTrip, got, c.want)
		}
	}
}
