package transport

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/range/peernet"
)

// clogged is a socket that stops sending after 64 KiB, as if behind a long queue.
type clogged struct {
	net.Conn
	written atomic.Int64
	full    *atomic.Bool
	freed   <-chan struct{}
}

func (c *clogged) Write(b []byte) (int, error) {
	if c.written.Add(int64(len(b))) > 64<<10 {
		c.full.Store(true)
		<-c.freed
	}
	return c.Conn.Write(b)
}

func (h *host) controlOpen(node uint64) bool {
	c := &h.peer(node).control
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.open
}

func TestControlTrafficPassesAFullSocket(t *testing.T) {
	const method, metaGroup = "/test/Control", 3
	var full atomic.Bool
	freed := make(chan struct{})
	free := sync.OnceFunc(func() { close(freed) })
	defer free()
	a := newHost(t, testCluster, 1, func(c *Config) {
		c.Network.ElectionTimeout = 1 << 50 // no watchdog replaces the socket
		c.Network.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := peernet.DNS.Dial(ctx, network, address)
			return &clogged{Conn: conn, full: &full, freed: freed}, err
		}
		c.ControlMethods, c.Congested = []string{method}, full.Load
		c.ControlGroup = func(group uint64) bool { return group == metaGroup }
	})
	b := newHost(t, testCluster, 2, nil)
	knows(t, a, b)
	until(t, "streams", func() bool { return a.controlOpen(2) })
	a.Send(1, []*raftpb.Message{app(1, 2, 1, make([]byte, 512<<10))})
	a.Flush()
	until(t, "a full socket", full.Load)

	for _, kind := range []raftpb.MessageType{raftpb.MsgHeartbeat, raftpb.MsgVote, raftpb.MsgAppResp} {
		a.Send(2, []*raftpb.Message{{Type: kind.Enum(), From: ptr(uint64(1)), To: ptr(uint64(2)), Term: ptr(uint64(2))}})
	}
	a.Send(metaGroup, []*raftpb.Message{app(1, 2, 1, []byte("lease"))})
	a.Send(metaGroup, []*raftpb.Message{app(1, 2, 2, make([]byte, 128<<10))})
	a.Flush()
	until(t, "the control messages", func() bool { return b.count() == 4 })
	if err := a.Conn(2).Invoke(context.Background(), method, &emptypb.Empty{}, &emptypb.Empty{}); status.Code(err) != codes.Unimplemented {
		t.Errorf("the call did not reach the node: %v", err)
	}
	delay := func() time.Duration {
		stats, _ := a.Stats(2)
		return stats.Delay
	}
	until(t, "a delay of the values", func() bool { return delay() > 20*time.Millisecond })
	free()
	until(t, "the values", func() bool { return b.count() == 6 && delay() == 0 })
}

func TestRepeatedAppendIsDroppedOnlyWhileItIsOnItsWay(t *testing.T) {
	r := repeats{grace: time.Hour, newest: map[replicaKey]lastAppend{}}
	at := func(index uint64, size int) outgoing {
		m := app(1, 2, index, make([]byte, size))
		return outgoing{group: 1, m: m, size: sizeOf(m)}
	}
	large := at(5, 2*smallAppend)
	for _, step := range []struct {
		name    string
		do      func()
		dropped bool
	}{
		{"queued", func() { r.queued(large) }, true},
		{"sent", func() { r.left(large, true) }, true},
		{"sent long ago", func() { r.grace = -time.Second; r.left(large, true) }, false},
		{"lost", func() { r.queued(large); r.left(large, false) }, false},
		{"rejected", func() { r.queued(large); r.has(at(4, 1)) }, false},
	} {
		step.do()
		if got := r.has(at(5, 3*smallAppend)); got != step.dropped {
			t.Errorf("%s: dropped = %t", step.name, got)
		}
	}
}
