package transport

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/range/peernet"
)

// staleName sends every dial to the address that it holds.
type staleName struct{ atomic.Pointer[string] }

func (n *staleName) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, *n.Load())
}

// servePlain serves gRPC without package peernet, so nothing checks whom a connection is meant for.
func servePlain(t *testing.T, register func(*grpc.Server)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(ServerOptions()...)
	register(server)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return l.Addr().String()
}

// impostors start what may answer at the address of node 2. says is part of the caller's error.
var impostors = []struct {
	name, says string
	start      func(*testing.T) string
}{
	{"another member", "node 3 of cluster c1 answers", func(t *testing.T) string { return newHost(t, testCluster, 3, nil).addr }},
	{"another cluster", "node 2 of cluster c2 answers", func(t *testing.T) string { return newHost(t, testCluster+1, 2, nil).addr }},
	{"an older member", "means node 2, this is 3", func(t *testing.T) string { return servePlain(t, newHost(t, testCluster, 3, nil).Register) }},
	{"an older cluster", "is of cluster c1, this one of c2", func(t *testing.T) string {
		return servePlain(t, newHost(t, testCluster+1, 2, nil).Register)
	}},
	{"another gRPC server", "unknown service", func(t *testing.T) string { return servePlain(t, func(*grpc.Server) {}) }},
}

func TestConnectionsLeaveAnImpostor(t *testing.T) {
	const frameBytes = 1 << 10
	snapshot := func(t *testing.T, a, _ *host) bool {
		return a.SendSnapshot(t.Context(), 2, Urgency{}, numbered(1, -1)) == nil
	}
	bulk := func(_ *testing.T, a, b *host) bool {
		a.Send(1, []*raftpb.Message{app(1, 2, 1, make([]byte, 2*frameBytes))})
		a.Flush()
		return b.count() > 0
	}
	for _, impostor := range impostors {
		for kind, arrives := range map[string]func(*testing.T, *host, *host) bool{"snapshot": snapshot, "bulk frame": bulk} {
			t.Run(impostor.name+", "+kind, func(t *testing.T) {
				var name staleName
				name.Store(ptr(impostor.start(t)))
				a, b := twoWithSink(t, func(c *Config) { c.Network.Dial, c.targetFrameBytes = name.dial, frameBytes }, &sink{})
				until(t, "the refusal of the Raft stream", func() bool { return a.logged(impostor.says) > 0 })
				if err := a.SendSnapshot(t.Context(), 2, Urgency{}, numbered(1, -1)); err == nil || !strings.Contains(err.Error(), impostor.says) {
					t.Fatalf("a snapshot for the impostor: %v", err)
				}
				name.Store(&b.addr)
				until(t, "the Raft stream", func() bool { return a.up(2) })
				until(t, "the arrival", func() bool { return arrives(t, a, b) })
			})
		}
	}
}

func TestSecondURLIsFoundBehindAnImpostor(t *testing.T) {
	for _, impostor := range impostors {
		t.Run(impostor.name, func(t *testing.T) {
			a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
			urls := map[uint64][]string{1: {"http://" + a.addr}, 2: {"http://" + impostor.start(t), "http://" + b.addr}}
			setPeers(t, b, urls)
			setPeers(t, a, urls)
			until(t, "the member's stream", func() bool { return a.up(2) })

			proxy := NewDirect(complete(peernet.Config{ClusterID: testCluster}))
			defer proxy.Stop()
			if err := proxy.SetMembers(urls); err != nil {
				t.Fatal(err)
			}
			until(t, "the proxy's connection", func() bool {
				hello, err := a.peer(2).frameOf(nil)
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				closeSocket := proxy.Closer(2)
				if s, err := open(ctx, proxy.conns[2], serviceName); err == nil && answer(s, s.SendMsg(hello)) == nil {
					return true
				}
				closeSocket()
				return false
			})
		})
	}
}

// Other transfers share the connection, so the intended peer's refusal must not close it.
func TestRefusedSnapshotKeepsItsConnection(t *testing.T) {
	a, _ := twoWithSink(t, nil, &sink{fails: errors.New("no space")})
	var first *net.Conn
	for range 4 {
		if err := a.SendSnapshot(t.Context(), 2, Urgency{}, numbered(1, -1)); status.Code(err) != codes.FailedPrecondition {
			t.Fatal(err)
		}
		conn := a.peer(2).snapshots
		if first == nil {
			first = conn.socket.Load()
		}
		if conn.socket.Load() != first || conn.GetState() != connectivity.Ready {
			t.Fatal("the connection was closed")
		}
	}
}

func TestBothEndsCountTheSameBytes(t *testing.T) {
	a, b := twoWithSink(t, nil, &sink{})
	until(t, "streams", func() bool { return a.up(2) && b.up(1) })
	until(t, "the control stream, whose hello counts too", func() bool {
		control := &a.peer(2).control
		control.mu.Lock()
		defer control.mu.Unlock()
		return control.open
	})
	before, _ := b.Stats(1)
	a.Send(1, []*raftpb.Message{app(1, 2, 1, make([]byte, 1000))})
	a.Flush()
	until(t, "the message", func() bool { return b.count() == 1 })
	if err := a.SendSnapshot(t.Context(), 2, Urgency{}, numbered(3, -1)); err != nil {
		t.Fatal(err)
	}
	sent, _ := a.Stats(2)
	after, _ := b.Stats(1)
	const snapshotHello = frameHeader + frameTrailer
	if sent.Bytes < 1000 || sent.SnapshotBytes != 3*uint64(len("chunk 1")) || after.ReceivedBytes-before.ReceivedBytes != sent.Bytes+sent.SnapshotBytes+snapshotHello {
		t.Errorf("sent %+v, received %+v after %+v", sent, after, before)
	}
}
