package peernet

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestSlowHandshakesAreNotRepeatedAndGetMoreTime(t *testing.T) {
	for url, want := range map[string][]float64{
		"https://slow.test:1": {2, 4, 8, 16, 32, 32, 2},
		"http://slow.test:1":  {2, 2, 2, 2, 2, 2, 2},
		"https://gone.test:1": {2, 2, 2, 2, 2, 2, 2},
	} {
		bubble.Test(t, func(t *testing.T) {
			n := newComplete(Config{NodeID: 1, Proxy: noProxy, Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
				if address == "gone.test:1" {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				silent, _ := net.Pipe()
				return silent, nil
			}})
			defer n.Stop()
			endpoints, err := parseEndpoints([]string{url})
			if err != nil {
				t.Fatal(err)
			}
			p := &peer{id: 2, patience: new(expbackoff.Patience), endpoints: endpoints}
			var waits []float64
			for i := range want {
				if i == len(want)-1 {
					<-time.After(expbackoff.MaxDoublings * expbackoff.PatienceHalfLife)
				}
				began := time.Now()
				if _, err := n.dialProbes(t.Context(), p); err == nil {
					t.Fatal("connected")
				}
				waits = append(waits, time.Since(began).Seconds())
			}
			if !slices.Equal(waits, want) || int(p.patience.Handshakes.Load()) > len(want) {
				t.Errorf("%s: %d handshakes and waits of %v s, want %v", url, p.patience.Handshakes.Load(), waits, want)
			}
		})
	}
}

// connTo is a connection with a given remote address.
type connTo struct {
	net.Conn
	ip net.IP
}

func (c connTo) RemoteAddr() net.Addr { return &net.TCPAddr{IP: c.ip} }

func TestAHangingHandshakeDoesNotHideANewAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		replaced := time.Now().Add(time.Second)
		n := newComplete(Config{NodeID: 1, Proxy: noProxy, Dial: func(context.Context, string, string) (net.Conn, error) {
			silent, _ := net.Pipe()
			if time.Now().Before(replaced) {
				return connTo{silent, net.IPv4(127, 0, 0, 1)}, nil
			}
			return connTo{silent, net.IPv4(127, 0, 0, 2)}, nil
		}})
		defer n.Stop()
		got, err := handshakesWith(t, n, "https://pod.test:1", 0)
		if err == nil || got != 2 {
			t.Errorf("%d handshakes, want one for each address: %v", got, err)
		}
	})
}

func TestCallRetriesOnlySlowHandshakes(t *testing.T) {
	for url, want := range map[string]time.Duration{"https://slow.test:1": 14 * time.Second, "http://slow.test:1": 2 * time.Second} {
		bubble.Test(t, func(t *testing.T) {
			c := Caller{Retries: 2, Config: complete(Config{Dial: func(context.Context, string, string) (net.Conn, error) {
				silent, _ := net.Pipe()
				return silent, nil
			}})}
			began := time.Now()
			wait := func(ctx context.Context, _ net.Conn) error { <-ctx.Done(); return ctx.Err() }
			if err := c.Call(t.Context(), []string{url}, 1, wait); err == nil || time.Since(began) != want {
				t.Errorf("%s: %v after %v, want %v", url, err, time.Since(began), want)
			}
		})
	}
}

// The first process never answers, and its connection stays open when a second takes over the address.
func TestAHangingHandshakeDoesNotHideANewProcess(t *testing.T) {
	l := listen(t)
	go func() {
		first, err := l.Accept()
		if err != nil {
			return
		}
		defer first.Close()
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if n, _ := conn.Read(make([]byte, 1)); n > 0 {
				_ = first.Close() // That ends the dial.
			}
			_ = conn.Close()
		}
	}()
	n := newComplete(Config{NodeID: 1, Proxy: noProxy, ElectionTimeout: testElection})
	defer n.Stop()
	got, err := handshakesWith(t, n, "https://"+l.Addr().String(), expbackoff.MaxDoublings)
	if got != 2 || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%d handshakes, want one for each process: %v", got, err)
	}
}

// handshakesWith dials a URL with a timeout that is doubled so often, and counts the handshakes.
func handshakesWith(t *testing.T, n *Network, url string, doublings int) (uint64, error) {
	endpoints, err := parseEndpoints([]string{url})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), n.DialTimeout()<<doublings)
	defer cancel()
	var p expbackoff.Patience
	_, _, err = n.dialAny(ctx, endpoints, &p)
	return p.Handshakes.Load(), err
}
