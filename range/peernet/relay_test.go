package peernet

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/range/peernet/route"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

var (
	direct   = route.Route{Kind: route.Direct}
	viaThree = route.Route{Kind: route.Relayed, Via: 3}
)

// pump sends random chunks over an echoing stream and compares what returns, until the test ends.
// The returned function waits for some more chunks.
func pump(t *testing.T, conn net.Conn) (progress func()) {
	var chunks atomic.Int64
	var failure atomic.Pointer[error]
	pace := time.Tick(time.Millisecond)
	go func() {
		source := rand.NewChaCha8([32]byte{})
		for {
			sent := make([]byte, 1+source.Uint64()%(3*maxPayload))
			_, _ = source.Read(sent)
			got := make([]byte, len(sent))
			go conn.Write(sent) // reading reports a failure
			_, err := io.ReadFull(conn, got)
			if err == nil && !bytes.Equal(got, sent) {
				err = errors.New("the stream is corrupted")
			}
			if err != nil {
				failure.Store(&err)
				return
			}
			chunks.Add(1)
			<-pace
		}
	}()
	return func() {
		t.Helper()
		want := chunks.Load() + 20
		until(t, "data to flow", func() bool { return failure.Load() != nil || chunks.Load() >= want })
		if err := failure.Load(); err != nil {
			t.Fatal(*err)
		}
	}
}

func TestStreamsSurviveCutsAndReturnToTheDirectLink(t *testing.T) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("TLS=", secure), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, secure, nil).join()
			c.awaitRoute(1, 2, direct)
			conn := dial(t, c.nodes[1].Network, 2)
			progress := pump(t, conn)
			for range 2 {
				progress()
				c.cut(1, 2)
				c.awaitRoute(1, 2, viaThree)
				progress()
				relayed := conn.(*session).current()
				c.heal()
				c.awaitRoute(1, 2, direct)
				until(t, "the stream to leave the relay", func() bool { return conn.(*session).current() != relayed })
			}
			progress()
			for _, text := range []string{"traffic is relayed", "no longer relayed"} {
				until(t, "a log line for each cut: "+text, func() bool { return c.nodes[1].logs.FilterMessageSnippet(text).Len() >= 2 })
			}
		})
	}
}

func TestNodeStartsWhileALinkIsCut(t *testing.T) {
	c := newCluster(t, true, nil)
	c.cut(1, 2)
	mustEcho(t, dial(t, c.join().nodes[1].Network, 2))
}

func TestRelayedStreamIsAuthenticatedEndToEnd(t *testing.T) {
	var caller atomic.Value
	c := newCluster(t, true, func(cfg *Config) {
		fixed := cfg.TLS.(certificates.Fixed)
		config := fixed.AsServer.Clone()
		config.VerifyConnection = func(s tls.ConnectionState) error {
			caller.Store(s.PeerCertificates[0].Subject.CommonName)
			return errors.New("revoked")
		}
		cfg.TLS = certificates.Fixed{AsClient: fixed.AsClient, AsServer: config}
	})
	c.cut(1, 2)
	c.join().awaitRoute(1, 2, viaThree)
	until(t, "a handshake through the relay", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.nodes[1].Dial(ctx, 2); err == nil {
			t.Fatal("a rejected certificate got a stream")
		}
		return caller.Load() == "node1"
	})
}

func TestOnlyMembersAreRelayed(t *testing.T) {
	c := newCluster(t, false, nil).join()
	relay := map[uint64][]string{3: c.urls[3]}
	stranger, foreign := newNetwork(t, Config{NodeID: 9}), newComplete(Config{ClusterID: 0xc2, NodeID: 1, Proxy: noProxy})
	defer foreign.Stop()
	setPeers(t, stranger, relay)
	setPeers(t, foreign, relay)
	endpoints, _ := parseEndpoints(c.urls[2])
	for _, tc := range []struct {
		name string
		from *Network
		to   uint64
		want error
	}{
		{"from a stranger", stranger, 2, refusedStranger},
		{"from another cluster", foreign, 2, refusedStranger},
		{"to a stranger", c.nodes[1].Network, 9, refusedTarget},
	} {
		if _, err := tc.from.dialRelayed(t.Context(), &peer{id: tc.to, endpoints: endpoints, patience: new(expbackoff.Patience)}, 3); !errors.Is(err, tc.want) {
			t.Errorf("%s: %v, want %v", tc.name, err, tc.want)
		}
	}
	conn, err := c.nodes[1].dialRelayed(t.Context(), &peer{id: 2, endpoints: endpoints, patience: new(expbackoff.Patience)}, 3)
	if err == nil {
		err = c.nodes[1].greet(t.Context(), conn, hello{Purpose: purposeRelay, To: 3})
	}
	if !errors.Is(err, refusedPurpose) {
		t.Errorf("a second hop: %v", err)
	}
}

func TestRemovingAPeerClosesStreamsInBothDirections(t *testing.T) {
	c := newCluster(t, false, nil).join()
	streams := []net.Conn{dial(t, c.nodes[1].Network, 2), dial(t, c.nodes[2].Network, 1)}
	c.setPeers(1, 3)
	for i, conn := range streams {
		if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("stream %d: %v", i, err)
		}
	}
}

// A peer whose machine vanished closes nothing. Its successor must be reached without a timeout.
func TestStreamEndsWhenThePeerHasRestarted(t *testing.T) {
	c := newCluster(t, false, nil)
	c.setPeers(1, 2)
	conn := dial(t, c.nodes[1].Network, 2)
	c.cut(1, 2)
	successor, l := newNetwork(t, Config{NodeID: 2}), listen(t)
	go echo(successor.Listen(l))
	setPeers(t, c.nodes[1].Network, map[uint64][]string{2: {"http://" + l.Addr().String()}})
	if err := roundTrip(conn); !errors.Is(err, refusedSession) {
		t.Errorf("the old stream: %v", err)
	}
	mustEcho(t, dial(t, c.nodes[1].Network, 2))
}

func TestAbandonedMoveDoesNotDisplaceALaterOne(t *testing.T) {
	c := newCluster(t, false, nil)
	n := c.nodes[1]
	greet := func(p purpose, attempt uint64) (net.Conn, error) {
		conn, err := net.Dial("tcp", c.nodes[2].listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn, n.greet(t.Context(), conn, hello{Purpose: p, To: 2, Session: sessionID{7}, Carrier: attempt})
	}
	if _, err := greet(purposeOpen, 0); err != nil {
		t.Fatal(err)
	}
	later, err := greet(purposeResume, 2)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := greet(purposeResume, 1); !errors.Is(err, refusedSession) {
		t.Errorf("the abandoned move: %v", err)
	}
	mustEcho(t, newSession(later, &lastWait{}))
}
