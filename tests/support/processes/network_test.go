package processes

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"
)

// TestWaysAreCut sends packets both ways between two members while a way is cut and
// after. What must not arrive is followed by what must, over a third member's way.
func TestWaysAreCut(t *testing.T) {
	n, err := NewNetwork(3)
	if errors.Is(err, ErrNoNetwork) {
		t.Skip(err)
	}
	t.Cleanup(n.Close)
	const port = 7
	socks := make([]*net.UDPConn, 3)
	for i := range socks {
		if err := inside(n.places[i], func() (err error) {
			socks[i], err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(hostOf(i), port)))
			return err
		}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = socks[i].Close() }) // nothing is under way
	}
	send := func(from, to int, text string) {
		t.Helper()
		if _, err := socks[from].WriteToUDPAddrPort([]byte(text), netip.AddrPortFrom(hostOf(to), port)); err != nil {
			t.Fatalf("%d to %d: %v", from, to, err)
		}
	}
	want := func(at int, text string) {
		t.Helper()
		if err := socks[at].SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		var b [100]byte
		if k, err := socks[at].Read(b[:]); err != nil || string(b[:k]) != text {
			t.Errorf("%d got %q, %v; want %q", at, b[:k], err, text)
		}
	}
	for _, step := range []struct {
		change  func(from, to int) error
		arrives bool
	}{{nil, true}, {n.Cut, false}, {n.Cut, false}, {n.Heal, true}, {n.Heal, true}} {
		if step.change != nil {
			if err := step.change(0, 1); err != nil {
				t.Fatal(err)
			}
		}
		send(0, 1, "there")
		if step.arrives {
			want(1, "there")
		}
		send(2, 1, "behind")
		want(1, "behind")
		send(1, 0, "back")
		want(0, "back")
	}
}
