package peernet

import (
	"net"
	"sync/atomic"

	"github.com/hawser-kv/hawser/range/peernet/route"
)

// activity collects a peer's route.Activity between two ticks. It is safe for concurrent use.
type activity struct{ bits atomic.Uint32 }

func (a *activity) add(event func(route.Activity) route.Activity) {
	for {
		old := a.bits.Load()
		if next := uint32(event(route.Activity(old))); next == old || a.bits.CompareAndSwap(old, next) {
			return
		}
	}
}

func (a *activity) take() route.Activity { return route.Activity(a.bits.Swap(0)) }

// observedConn is a direct carrier of a session. Its bytes stand in for probes.
type observedConn struct {
	net.Conn
	activity *activity
	// dialled: this node has opened it.
	dialled bool
}

func (c observedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.activity.add(func(a route.Activity) route.Activity { return a.Received(c.dialled) })
	}
	return n, err
}

// Write notes that the peer should soon be heard, unless b is a bare acknowledgement.
func (c observedConn) Write(b []byte) (int, error) {
	if c.dialled && len(b) != segmentHeader {
		c.activity.add(route.Activity.Sent)
	}
	return c.Conn.Write(b)
}

// observeInbound notes the path on which a member's carrier has arrived: through the relay via, or
// directly if that is 0. It returns the connection to use in place of conn.
func (n *Network) observeInbound(conn net.Conn, h hello, via uint64) net.Conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peers[h.From]
	switch {
	case p == nil || h.Cluster != n.cfg.ClusterID:
		return conn
	case via != 0:
		n.table.Tunnelled(p.id, via)
		return conn
	}
	return observedConn{Conn: conn, activity: &p.activity}
}
