package linkqueue

import (
	"cmp"
	"net"
	"net/netip"
	"testing"
	"time"
)

const ms = time.Millisecond

func TestWhatCountsAsAQueue(t *testing.T) {
	for _, c := range []struct {
		name   string
		after  state
		queued bool
	}{
		{"backlog in the socket", state{acked: 1e6, unsent: 1e5, unacked: 4, rtt: ms, minRTT: ms}, true},
		{"backlog in the network", state{acked: 1e6, unacked: 40, rtt: 60 * ms, minRTT: ms}, true},
		{"distant", state{acked: 1e7, unsent: 1e5, unacked: 700, rtt: 105 * ms, minRTT: 100 * ms}, false},
		{"distant bursts", state{acked: 5e5, busy: 500 * ms, unsent: 2e5, unacked: 40, rtt: 51 * ms, minRTT: 50 * ms}, false},
		{"delayed acknowledgements", state{acked: 2e4, unacked: 1, rtt: 40 * ms, minRTT: ms}, false},
		{"slow reader", state{acked: 1e5, unsent: 1e6, receiverLimited: 900 * ms, rtt: ms, minRTT: ms}, false},
	} {
		c.after.busy, c.after.segmentBytes = cmp.Or(c.after.busy, time.Second), 1448
		if got := c.after.queuedSince(state{}, time.Second); got != c.queued {
			t.Errorf("%s: queued = %t", c.name, got)
		}
	}
}

func TestLinkIsFullOnlyIfSeveralHostsWait(t *testing.T) {
	a, b, c := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.3")
	var m Meter
	if m.judge([]flow{{a, 1e6, true}, {a, 1e6, true}, {b, 1e3, false}}) || m.judge([]flow{{a, 1e5, true}, {b, 1e5, true}, {c, 1e6, false}}) || m.rate > 0 {
		t.Fatal("slow receivers count as a full link")
	}
	if !m.judge([]flow{{a, 5e5, true}, {b, 5e5, true}}) || !m.Lately() || m.rate != 1e6 {
		t.Fatalf("a full link is missed, or has a rate of %.0f", m.rate)
	}
	if m.judge([]flow{{a, 1e8, false}}); m.rate != 1e8 {
		t.Errorf("the limit does not follow a faster link: %.0f", m.rate)
	}
	for range limitSamples {
		m.judge(nil)
	}
	if m.Lately() || m.rate > 0 {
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
	var m Meter
	for range 3 * socketsPerSample {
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
	if len(m.idle) > socketsPerSample {
		t.Errorf("%d sockets are kept without a sample", len(m.idle))
	}
	if m.Sample() || len(m.idle)+len(m.active) > 0 {
		t.Errorf("a queue, or %d sockets, after a sample", len(m.idle)+len(m.active))
	}
}
