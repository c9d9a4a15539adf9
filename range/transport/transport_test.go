package transport

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/peernet"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

const testCluster = 0xc1

// host is a node of a test: a Transport behind a gRPC server.
type host struct {
	*Transport
	t    testing.TB
	id   uint64
	addr string
	// meeting keeps the streams of others waiting while the host is told of its peers.
	meeting sync.RWMutex
	srv     *grpc.Server
	logs    *observer.ObservedLogs

	mu struct {
		sync.Mutex
		got         []string
		messages    []*raftpb.Message
		unreachable map[string]int
		links       []string
		hold        chan struct{} // Receive waits for it, if not nil
	}
}

func newHost(t testing.TB, cluster, id uint64, change func(*Config)) *host {
	core, logs := observer.New(zapcore.InfoLevel)
	h := &host{t: t, id: id, logs: logs}
	h.mu.unreachable = make(map[string]int)
	cfg := withFakes(Config{
		ClusterID: cluster, NodeID: id, Logger: zap.New(core),
		pauses: backOff{5 * time.Millisecond, 50 * time.Millisecond},
		Receive: func(group uint64, m *raftpb.Message) {
			h.mu.Lock()
			hold := h.mu.hold
			h.mu.got = append(h.mu.got, fmt.Sprintf("%d: %s %d>%d", group, m.GetType(), m.GetFrom(), m.GetTo()))
			h.mu.messages = append(h.mu.messages, m)
			h.mu.Unlock()
			if hold != nil {
				<-hold
			}
		},
		Unreachable: func(group, replica uint64) {
			h.mu.Lock()
			h.mu.unreachable[fmt.Sprintf("%d/%d", group, replica)]++
			h.mu.Unlock()
		},
		Link: func(node uint64, up bool) {
			h.mu.Lock()
			h.mu.links = append(h.mu.links, fmt.Sprintf("%d up=%v", node, up))
			h.mu.Unlock()
		},
	})
	if change != nil {
		change(&cfg)
	}
	h.Transport = New(cfg)
	h.serve(ports.Loopback(t))
	t.Cleanup(func() {
		h.mu.Lock()
		hold := h.mu.hold
		h.mu.hold = nil
		h.mu.Unlock()
		if hold != nil {
			close(hold)
		}
		h.srv.Stop()
		h.Stop()
	})
	return h
}

func (h *host) serve(addr string) {
	h.t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		h.t.Fatal(err)
	}
	h.addr = l.Addr().String()
	h.srv = grpc.NewServer(append(ServerOptions(), grpc.ChainStreamInterceptor(
		func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			h.awaitPeers()
			return handler(srv, s)
		}))...)
	h.Register(h.srv)
	srv := h.srv
	go srv.Serve(h.Listen(l))
}

func (h *host) awaitPeers() {
	h.meeting.RLock()
	defer h.meeting.RUnlock()
}

// knows makes nodes peers of each other, each with the replica of its own number in the
// groups 1 to 3.
func knows(t testing.TB, hosts ...*host) {
	t.Helper()
	var ids []uint64
	for _, h := range hosts {
		ids = append(ids, h.id)
		h.meeting.Lock() // else the first could be refused by the second, and both would log that
		defer h.meeting.Unlock()
	}
	for _, h := range hosts {
		for group := range uint64(3) {
			h.Addresses.Set(1+group, located(ids, ids))
		}
		for _, other := range hosts {
			if other != h {
				if err := h.SetPeer(other.id, other.addr); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

func until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !ok(); runtime.Gosched() {
		if time.Now().After(deadline) {
			t.Fatalf("not in time: %s", what)
		}
	}
}

func (h *host) up(node uint64) bool {
	s, _ := h.Stats(node)
	return s.Up
}

func (h *host) logged(text string) int {
	n := 0
	for _, e := range h.logs.All() {
		if e.Level >= zapcore.WarnLevel && strings.Contains(fmt.Sprint(e.Message, e.ContextMap()), text) {
			n++
		}
	}
	return n
}

func (h *host) count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.mu.got)
}

func app(from, to, index uint64, data []byte) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: &from, To: &to, Term: ptr(uint64(2)), Index: &index, LogTerm: ptr(uint64(2)),
		Entries: []*raftpb.Entry{{Type: raftpb.EntryNormal.Enum(), Index: ptr(index + 1), Term: ptr(uint64(2)), Data: data}}}
}

// What is sent before a Flush travels together, in order, of all groups; and each
// direction has its own stream.
func TestMessagesOfAllGroupsTravelTogether(t *testing.T) {
	a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
	knows(t, a, b)
	until(t, "streams", func() bool { return a.up(2) && b.up(1) })
	before, _ := a.Stats(2)
	sent := make([]*raftpb.Message, 0, 300)
	for i := range uint64(100) {
		for group := range uint64(3) {
			m := app(1, 2, 1+i, []byte("x"))
			sent = append(sent, m)
			a.Send(1+group, []*raftpb.Message{m})
		}
	}
	a.Flush()
	b.Send(1, []*raftpb.Message{app(2, 1, 5, nil)})
	b.Flush()
	until(t, "all have arrived", func() bool { return b.count() == len(sent) && a.count() == 1 })
	for i, m := range b.mu.messages {
		if !proto.Equal(m, sent[i]) {
			t.Fatalf("message %d is %v, sent was %v", i, m, sent[i])
		}
	}
	if after, _ := a.Stats(2); after.Frames != before.Frames+1 || after.Messages != before.Messages+uint64(len(sent)) || after.QueuedBytes != 0 {
		t.Errorf("before %+v, after %+v", before, after)
	}
}

func TestAFrameTakesRidersAlong(t *testing.T) {
	got := make(chan string, 1)
	a := newHost(t, testCluster, 1, func(c *Config) {
		c.TakeRiders = func(to uint64, add func(uint64, uint64, []byte)) { add(7, 0, fmt.Append(nil, "to ", to)) }
	})
	b := newHost(t, testCluster, 2, func(c *Config) {
		c.Rider = func(from, conversation, position uint64, data []byte) {
			got <- fmt.Sprintf("from %d %s: %d/%d", from, data, conversation, position)
		}
	})
	knows(t, a, b)
	until(t, "streams", func() bool { return a.up(2) && b.up(1) })
	a.Send(1, []*raftpb.Message{app(1, 2, 1, nil)})
	a.Flush()
	if rider := <-got; rider != "from 1 to 2: 7/0" || b.count() != 1 {
		t.Errorf("the rider is %q, behind %d messages", rider, b.count())
	}
}

// A replica that nobody has told of yet is answered where it spoke from.
func TestReplicaIsAnsweredWhereItSpoke(t *testing.T) {
	a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
	knows(t, a, b)
	a.Addresses.Set(77, located([]uint64{11, 12}, []uint64{1, 2}))
	until(t, "streams", func() bool { return a.up(2) && b.up(1) })
	a.Send(77, []*raftpb.Message{app(11, 12, 1, nil)})
	a.Flush()
	until(t, "it has arrived", func() bool { return b.count() == 1 })
	b.Send(77, []*raftpb.Message{{Type: raftpb.MsgAppResp.Enum(), From: ptr(uint64(12)), To: ptr(uint64(11)), Term: ptr(uint64(2))}})
	b.Flush()
	until(t, "the answer has arrived", func() bool { return a.count() == 1 })
}

// A node that takes nothing costs its own queue, and no sender waits for it. What is
// dropped is reported; messages without entries still have room; all goes on when it
// takes frames again.
func TestSlowNodeBlocksNobody(t *testing.T) {
	const limit = 256 << 10
	a := newHost(t, testCluster, 1, func(c *Config) { c.MaxQueuedBytes = limit })
	b, c := newHost(t, testCluster, 2, nil), newHost(t, testCluster, 3, nil)
	knows(t, a, b, c)
	until(t, "streams", func() bool { return a.up(2) && a.up(3) })
	hold := make(chan struct{})
	b.mu.Lock()
	b.mu.hold = hold
	b.mu.Unlock()
	data := bytes.Repeat([]byte("x"), 64<<10)
	dropped := func() bool { s, _ := a.Stats(2); return s.Dropped > 100 }
	for i := uint64(0); !dropped(); i++ { // gRPC's windows first
		a.Send(1, []*raftpb.Message{app(1, 2, i, data)})
		a.Flush()
		if s, _ := a.Stats(2); s.QueuedBytes > limit {
			t.Fatalf("%d bytes are queued", s.QueuedBytes)
		}
	}
	s, _ := a.Stats(2)
	a.Send(1, []*raftpb.Message{{Type: raftpb.MsgHeartbeat.Enum(), From: ptr(uint64(1)), To: ptr(uint64(2)), Term: ptr(uint64(2))}})
	a.Flush()
	if after, _ := a.Stats(2); after.Dropped != s.Dropped {
		t.Error("a heartbeat was dropped")
	}
	a.mu.Lock()
	if a.mu.unreachable["1/2"] < 100 {
		t.Errorf("unreachable: %v", a.mu.unreachable)
	}
	a.mu.Unlock()
	if n := a.logged("send queue to peer is full"); n != 1 {
		t.Errorf("logged %d times", n)
	}
	a.Send(1, []*raftpb.Message{app(1, 3, 1, nil)})
	a.Flush()
	until(t, "another node has its message", func() bool { return c.count() == 1 })
	b.mu.Lock()
	b.mu.hold = nil
	b.mu.Unlock()
	close(hold)
	until(t, "the heartbeat has arrived", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return strings.Contains(strings.Join(b.mu.got, " "), "Heartbeat")
	})
	until(t, "the queue is empty", func() bool { s, _ := a.Stats(2); return s.QueuedBytes == 0 })
}

// A node whose process ends is seen at once, what is sent to it is reported, and it is
// reached again when it is back. Each is logged once.
func TestNodeThatGoesAndComesBack(t *testing.T) {
	a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
	knows(t, a, b)
	until(t, "streams", func() bool { return a.up(2) })
	for i := range 2 {
		b.srv.Stop()
		until(t, "it is gone", func() bool { return !a.up(2) })
		a.Send(3, []*raftpb.Message{app(1, 2, 1, nil), app(1, 2, 2, nil)})
		a.Flush()
		until(t, "its replica is unreachable", func() bool {
			a.mu.Lock()
			defer a.mu.Unlock()
			return a.mu.unreachable["3/2"] > i
		})
		b.serve(b.addr)
		until(t, "it is back", func() bool { return a.up(2) })
	}
	if n := a.logged("is unreachable"); n != 2 {
		t.Errorf("logged %d times", n)
	}
	// The link is up a moment before it says so.
	until(t, "each change was told once", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return fmt.Sprint(a.mu.links) == "[2 up=true 2 up=false 2 up=true 2 up=false 2 up=true]"
	})
}

// A member that restarts is ready only when it hears its leader, which must not wait out a pause.
func TestNodeThatCallsIsDialledAtOnce(t *testing.T) {
	a := newHost(t, testCluster, 1, func(c *Config) { c.pauses = backOff{time.Hour, time.Hour} })
	b := newHost(t, testCluster, 2, nil)
	b.srv.Stop()
	if err := a.SetPeer(b.id, b.addr); err != nil {
		t.Fatal(err)
	}
	until(t, "a dial fails", func() bool { return a.logged("is unreachable") == 1 })
	b.serve(b.addr)
	b.meeting.Lock()
	err := b.SetPeer(a.id, a.addr)
	b.meeting.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	until(t, "it is dialled again", func() bool { return a.up(2) })
}

// A node of another cluster, one that has the address of another, and one that is no
// member are refused on both ends, with a line in the log that says why, once.
func TestStrangersAreRefused(t *testing.T) {
	for _, tt := range []struct {
		name    string
		cluster uint64
		id, to  uint64 // to: who it takes the receiver for
		says    string
	}{
		{"another cluster", testCluster + 1, 1, 2, "node 2 of cluster c1 answers at the address of node 2 of cluster c2"},
		{"no member", testCluster, 9, 2, "node 9 is not a member"},
		{"another node's address", testCluster, 1, 3, "node 2 of cluster c1 answers at the address of node 3"},
		{"the receiver's own id", testCluster, 2, 3, "node 2 of cluster c1 answers at the address of node 3"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
			knows(t, a, b)
			until(t, "the member is connected", func() bool { return a.up(2) })
			var dials atomic.Int64
			x := newHost(t, tt.cluster, tt.id, func(c *Config) {
				c.Network.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
					dials.Add(1)
					return peernet.DNS.Dial(ctx, network, address)
				}
			})
			if err := x.SetPeer(tt.to, b.addr); err != nil {
				t.Fatal(err)
			}
			until(t, "refused at the receiver", func() bool { return b.logged(tt.says) > 0 })
			until(t, "refused at the sender", func() bool { return x.logged(tt.says) > 0 })
			before := dials.Load()
			until(t, "refused again", func() bool { return dials.Load() > before+8 })
			if n, m := b.logged("rejected Raft messages"), x.logged("is unreachable"); n != 1 || m != 1 {
				t.Errorf("the receiver logged it %d times, the sender %d", n, m)
			}
			if x.up(tt.to) || b.count() > 0 {
				t.Error("it was let in")
			}
		})
	}
}

// raw opens a stream as a peer might that does not keep to the protocol.
func raw(t *testing.T, b *host, frames ...[]byte) error {
	t.Helper()
	conn, err := grpc.NewClient(b.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	s, err := open(ctx, conn, serviceName)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range frames {
		if err := s.SendMsg(&message{mem.SliceBuffer(f)}); err != nil {
			break // the stream is over: RecvMsg says why
		}
	}
	for {
		var m message
		if err := s.RecvMsg(&m); err != nil {
			return err
		}
	}
}

func TestLyingPeerIsRefused(t *testing.T) {
	good := envelope{testCluster, 1, 2}
	sealed := func(e envelope, body ...byte) []byte { return sealFrame(append(beginFrame(nil, e), body...)) }
	heartbeat := func(from, to uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: &from, To: &to, Term: ptr(uint64(2))}
	}
	newer := frameWith(good)
	newer[0]++
	for _, tt := range []struct {
		name   string
		frames [][]byte
		code   codes.Code
	}{
		{"garbage", [][]byte{[]byte("GET / HTTP/1.1\r\n\r\nand more of that kind")}, codes.Unimplemented},
		{"nothing", [][]byte{{}}, codes.InvalidArgument},
		{"damage", [][]byte{append(frameWith(good), 1)}, codes.InvalidArgument},
		{"newer protocol", [][]byte{newer}, codes.Unimplemented},
		{"huge length", [][]byte{sealed(good, 1, byte(raftpb.MsgHeartbeat), 0x80, 0x04, 0xff, 0xff, 0xff, 0xff, 0x0f)}, codes.InvalidArgument},
		{"huge frame", [][]byte{make([]byte, MaxFrameBytes+1)}, codes.ResourceExhausted},
		{"snapshot", [][]byte{sealFrame(appendMessage(beginFrame(nil, good), 1, &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: ptr(uint64(1)), To: ptr(uint64(2))}))}, codes.InvalidArgument},
		{"local message", [][]byte{sealFrame(appendMessage(beginFrame(nil, good), 1, &raftpb.Message{Type: raftpb.MsgHup.Enum(), From: ptr(uint64(1)), To: ptr(uint64(2))}))}, codes.InvalidArgument},
		{"replica of another node", [][]byte{frameWith(good), sealFrame(appendMessage(beginFrame(nil, good), 1, heartbeat(3, 2)))}, codes.FailedPrecondition},
		{"the receiver's own id", [][]byte{frameWith(envelope{testCluster, 2, 2})}, codes.FailedPrecondition},
		{"another node in the middle", [][]byte{frameWith(good), frameWith(envelope{testCluster, 3, 2})}, codes.FailedPrecondition},
		{"another cluster in the middle", [][]byte{frameWith(good), frameWith(envelope{testCluster + 1, 1, 2})}, codes.FailedPrecondition},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a, b, c := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil), newHost(t, testCluster, 3, nil)
			knows(t, a, b, c)
			for range 3 {
				if err := raw(t, b, tt.frames...); status.Code(err) != tt.code {
					t.Errorf("%v, want %v", err, tt.code)
				}
			}
			if n := b.logged("rejected Raft messages"); n != 1 {
				t.Errorf("logged %d times", n)
			}
			if b.count() > 0 {
				t.Errorf("it took %v", b.mu.got)
			}
			a.Send(1, []*raftpb.Message{app(1, 2, 1, nil)})
			until(t, "others go on", func() bool { a.Send(1, []*raftpb.Message{app(1, 2, 1, nil)}); a.Flush(); return b.count() > 0 })
		})
	}
}

// What is no HTTP/2 costs nobody anything.
func TestGarbageOnTheConnection(t *testing.T) {
	a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
	knows(t, a, b)
	for range 10 {
		conn, err := net.Dial("tcp", b.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := conn.Write(bytes.Repeat([]byte{0xff, 0, 'x'}, 1000)); err != nil {
			t.Log(err) // closed already
		}
	}
	until(t, "a message arrives", func() bool { a.Send(1, []*raftpb.Message{app(1, 2, 1, nil)}); a.Flush(); return b.count() > 0 })
}

// A node's address may change. What stops leaves no goroutine behind.
func TestPeersChange(t *testing.T) {
	a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
	knows(t, a, b)
	until(t, "stream", func() bool { return a.up(2) })
	b.srv.Stop()
	b.serve("127.0.0.1:0")
	if err := a.SetPeer(2, b.addr); err != nil {
		t.Fatal(err)
	}
	until(t, "stream to the new address", func() bool { return a.up(2) })
	if a.Conn(2) == nil || a.Conn(5) != nil {
		t.Error("connections of peers")
	}
	if err := a.SetPeer(1, b.addr); err != nil || a.Conn(1) != nil {
		t.Error("a node is its own peer")
	}
	setPeers(t, a, nil)
	if _, ok := a.Stats(2); ok {
		t.Error("a peer that was removed is there")
	}
	a.Send(1, []*raftpb.Message{app(1, 2, 1, nil)})
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.unreachable["1/2"] == 0 {
		t.Error("nobody hears that there is no peer")
	}
}

func TestReplicasAreLocatedWhenTheyAreAskedFor(t *testing.T) {
	asked := 0
	a := NewAddresses(func(group uint64) []*rangepb.Replica {
		if asked++; group != 1 {
			return nil
		}
		return located([]uint64{1, 2}, []uint64{10, 20})
	})
	if a.Node(1, 2) != 20 || a.Node(1, 1) != 10 || asked != 1 {
		t.Errorf("%d after %d questions", a.Node(1, 2), asked)
	}
	if a.Node(1, 3) != 0 || a.Node(2, 1) != 0 {
		t.Error("a replica that nobody knows has a node")
	}
	if a.Heard(1, 2, 10) {
		t.Error("a replica speaks from the node of another")
	}
}

func TestAddressesOfReplicas(t *testing.T) {
	a := NewAddresses(nowhere)
	if !a.Heard(1, 5, 50) || a.Heard(1, 5, 51) || a.Node(1, 5) != 50 {
		t.Error("a replica is on one node")
	}
	for id := range uint64(100) {
		a.Heard(2, 1+id, 7)
	}
	if len(a.groups[2]) != maxHeard {
		t.Errorf("%d replicas were heard of", len(a.groups[2]))
	}
	a.Set(1, located([]uint64{6}, []uint64{60}))
	if a.Node(1, 5) != 0 || a.Node(1, 6) != 60 {
		t.Error("a descriptor says all")
	}
	a.Forget(1)
	if a.Node(1, 6) != 0 {
		t.Error("forgotten")
	}
}

// complete gives a configuration what the test does not care about.
func complete(c peernet.Config) peernet.Config {
	c.ElectionTimeout, c.Logger = cmp.Or(c.ElectionTimeout, time.Second), cmp.Or(c.Logger, zap.NewNop())
	c.Slack, c.Meter = func() time.Duration { return 0 }, new(monitor.Monitor)
	c.Misdirected, c.ProbedBy = func(net.Addr, peernet.WrongNodeError) {}, func(uint64, uint64) {}
	if c.TLS == nil {
		c.TLS = certificates.Fixed{AsClient: &tls.Config{}}
	}
	if c.Dial == nil {
		c.Dial = peernet.DNS.Dial
	}
	if c.Proxy == nil {
		c.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil }
	}
	return c
}

// withFakes gives a node neighbours that know no replica, take no snapshot and see no load.
func withFakes(c Config) Config {
	c.Network, c.MaxQueuedBytes, c.Logger = complete(c.Network), 64<<20, cmp.Or(c.Logger, zap.NewNop())
	c.Background = workbudget.New(background.Uptime, new(monitor.Monitor), 2)
	c.Locate, c.OtherCluster = nowhere, func(uint64) {}
	c.ControlGroup, c.Congested = func(uint64) bool { return false }, func() bool { return false }
	c.Snapshots = func(uint64) (SnapshotSink, error) { return nil, status.Error(codes.Unimplemented, "no snapshots") }
	if c.TakeRiders == nil {
		c.TakeRiders = func(uint64, func(uint64, uint64, []byte)) {}
	}
	if c.Greet == nil {
		c.Greet = func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			return open(ctx, desc, conn, method, opts...)
		}
	}
	return c
}

func nowhere(uint64) []*rangepb.Replica { return nil }

// SetPeer adds or changes one peer, which is reached at addr without TLS.
func (h *host) SetPeer(node uint64, addr string) error {
	urls := map[uint64][]string{}
	for _, id := range h.Peers() {
		urls[id] = h.urlsOf(id)
	}
	urls[node] = []string{"http://" + addr}
	return h.SetPeers(urls)
}

// refusals counts the warnings about frames that the node has refused.
func (h *host) refusals() int { return h.logs.FilterMessage("rejected Raft messages from peer").Len() }

// located puts replicas[i] on nodes[i].
func located(replicas, nodes []uint64) (all []*rangepb.Replica) {
	for i := range replicas {
		all = append(all, &rangepb.Replica{ReplicaId: replicas[i], NodeId: nodes[i]})
	}
	return all
}
