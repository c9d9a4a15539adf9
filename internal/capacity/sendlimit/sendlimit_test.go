package sendlimit

import (
	"net"
	"testing"
	"time"
)

const ms = time.Millisecond

func TestLimitFollowsTheLinkAndEnds(t *testing.T) {
	var l Limiter
	if l.estimate(1e6, true); l.rate != 1e6 {
		t.Fatalf("a full link has a rate of %.0f", l.rate)
	}
	if l.estimate(1e8, false); l.rate != 1e8 {
		t.Errorf("the limit does not follow a faster link: %.0f", l.rate)
	}
	for range limitTicks {
		l.Tick(time.Second, false)
	}
	if l.rate > 0 {
		t.Error("the limit outlasts the queue for good")
	}
}

func TestLimitLeavesRoomForTheRoundTrip(t *testing.T) {
	for _, c := range []struct {
		rate   float64
		minRTT time.Duration
		want   int
	}{{0, 0, 0}, {1e5, 0, minBuffer}, {2e6, 0, 16_000}, {2e6, 20 * ms, 96_000}, {1e8, 0, 0}} {
		if got := bufferFor(state{minRTT: c.minRTT, segmentBytes: 1448}, c.rate); got != c.want {
			t.Errorf("%.0f B/s at %s: %d, want %d", c.rate, c.minRTT, got, c.want)
		}
	}
}

func TestClosedSocketsAreForgotten(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var m Limiter
	for range 3 * minPrune {
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		accepted, err := m.Listen(l).Accept()
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
		accepted.Close()
	}
	if len(m.sockets) > minPrune {
		t.Errorf("%d sockets are kept", len(m.sockets))
	}
}
