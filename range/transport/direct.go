package transport

import (
	"fmt"
	"maps"
	"sync"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/range/peernet"
)

// Direct holds a standalone proxy's connections to the members. They carry no Raft messages, and
// the members keep nothing about them once they close. Despite the name, they move to a relay when a link fails.
// It is safe for concurrent use.
type Direct struct {
	network *peernet.Network
	pauses  backOff

	mu sync.RWMutex
	// conns is nil after Stop.
	conns map[uint64]*memberConn
}

// NewDirect returns a Direct without members, for the cluster that network names. The caller must call Stop.
func NewDirect(network peernet.Config) *Direct {
	return &Direct{network: peernet.New(network), pauses: backOffFor(network.ElectionTimeout), conns: make(map[uint64]*memberConn)}
}

// SetMembers replaces the members, given as peer URLs by node ID. A member whose URLs change
// keeps its Conn, which uses the new ones when it next connects. URLs that cannot be dialled fail
// only the calls to their member.
func (d *Direct) SetMembers(urls map[uint64][]string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conns == nil {
		return nil // stopped
	}
	usable := maps.Clone(urls)
	maps.DeleteFunc(usable, func(_ uint64, list []string) bool { return peernet.CheckURLs(list) != nil })
	if err := d.network.SetPeers(usable); err != nil {
		return fmt.Errorf("transport: %w", err)
	}
	for node, conn := range d.conns {
		if urls[node] == nil {
			delete(d.conns, node)
			go conn.Close() // it waits for its dialer
		}
	}
	for node := range urls {
		if d.conns[node] != nil {
			continue
		}
		conn, err := newMemberConn(d.network, node, d.pauses, keepaliveAmong(0), func(error) {})
		if err != nil {
			return fmt.Errorf("transport: node %x: %w", node, err)
		}
		d.conns[node] = conn
	}
	return nil
}

// Conn returns the connection to a member. It does not block.
func (d *Direct) Conn(node uint64) (grpc.ClientConnInterface, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if conn := d.conns[node]; conn != nil {
		return conn.ClientConn, nil
	}
	return nil, fmt.Errorf("node %x is not a member", node)
}

// Closer returns a function that closes the socket in use for a member now, so that its URLs are resolved and
// dialled again. Take it before a call that may show a wrong process.
func (d *Direct) Closer(node uint64) (closeSocket func()) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if conn := d.conns[node]; conn != nil {
		return conn.closer()
	}
	return func() {}
}

// Stop closes all connections.
func (d *Direct) Stop() {
	d.mu.Lock()
	conns := d.conns
	d.conns = nil
	d.mu.Unlock()
	for _, conn := range conns {
		_ = conn.Close() // fails only if it is closed already
	}
	d.network.Stop()
}
