// Package silence drops single connections as a middlebox does that has lost their state: TCP keeps
// acknowledging, and neither bytes nor the end of the stream arrive.
package silence

import (
	"net"
	"slices"
	"sync"
)

// Direction is a set of the two directions of a connection.
type Direction uint32

// The directions, for a Conn that wraps the dialler's end.
const (
	FromDialler Direction = 1 << iota
	ToDialler
	Both = FromDialler | ToDialler
)

// Directions lists the ways to drop a connection.
var Directions = []Direction{FromDialler, ToDialler, Both}

func (d Direction) String() string {
	return [...]string{"none", "from the dialler", "to the dialler", "both ways"}[d]
}

// Box tracks connections. The zero value is ready, and safe for concurrent use.
type Box struct {
	mu    sync.Mutex
	conns []*Conn
}

// Wrap takes the dialler's end of a connection.
func (b *Box) Wrap(conn net.Conn) net.Conn {
	b.mu.Lock()
	defer b.mu.Unlock()
	c := &Conn{Conn: conn, closed: make(chan struct{})}
	b.conns = append(b.conns, c)
	return c
}

// Conns returns all connections so far, the oldest first.
func (b *Box) Conns() []*Conn {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.conns)
}

// Close releases the sockets, which dropped connections keep open.
func (b *Box) Close() {
	for _, c := range b.Conns() {
		_, _ = c.Close(), c.Conn.Close() // they may be closed already
	}
}
