package transport

import (
	"net"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/tests/support/ports"
)

func setPeers(t *testing.T, h *host, urls map[uint64][]string) {
	t.Helper()
	if err := h.SetPeers(urls); err != nil {
		t.Fatal(err)
	}
}

func TestSetPeersAddsChangesAndRemoves(t *testing.T) {
	a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
	a.Addresses.Set(1, located([]uint64{1, 2}, []uint64{1, 2}))
	b.Addresses.Set(1, located([]uint64{1, 2}, []uint64{1, 2}))
	all := map[uint64][]string{1: {"http://" + a.addr}, 2: {"http://" + ports.Loopback(t), "http://" + b.addr}}
	setPeers(t, b, all)
	setPeers(t, a, all)
	until(t, "streams, one over the second URL", func() bool { return a.up(2) && b.up(1) })
	conn := a.Conn(2)
	if node, ok := a.NodeOf(conn); !ok || node != 2 || !slices.Equal(a.Peers(), []uint64{2}) {
		t.Errorf("NodeOf = %d, %v; Peers = %v", node, ok, a.Peers())
	}

	if err := a.SetPeers(map[uint64][]string{3: {"ftp://x:1"}}); err == nil || a.Conn(2) != conn || a.Conn(3) != nil {
		t.Errorf("an invalid URL changed the peers, or was accepted: %v", err)
	}

	b.srv.Stop()
	b.serve(net.JoinHostPort("127.0.0.1", "0"))
	setPeers(t, a, map[uint64][]string{2: {"http://" + b.addr}})
	until(t, "a message at the new URL", func() bool { a.Send(1, []*raftpb.Message{app(1, 2, 1, nil)}); a.Flush(); return b.count() > 0 })
	if a.Conn(2) != conn {
		t.Error("a URL change replaced the connection")
	}

	setPeers(t, a, nil)
	until(t, "the removed peer is reported down", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.mu.links[len(a.mu.links)-1] == "2 up=false"
	})
	until(t, "the removed peer is refused", func() bool { b.Send(1, []*raftpb.Message{app(2, 1, 1, nil)}); b.Flush(); return a.refusals() > 0 })
	if a.count() != 0 {
		t.Error("a message of a removed peer was delivered")
	}
}
