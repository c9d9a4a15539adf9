package peernet

import (
	"context"
	"net"
	"sync"
)

// inbound is a session that another node has opened.
type inbound struct {
	*session
	from uint64

	moves   sync.Mutex
	carrier uint64 // hello.Carrier of the last move
}

// acceptSession answers the hello of a new session and returns its stream.
func (n *Network) acceptSession(conn net.Conn, h hello) (net.Conn, error) {
	in := &inbound{session: n.newWatchedSession(conn, h.From, false), from: h.From}
	if h.From == 0 {
		in.remote = ProxyAddr{in.remote}
	}
	n.mu.Lock()
	taken := n.sessions[h.Session] != nil
	if !taken {
		n.sessions[h.Session] = in
	}
	n.mu.Unlock()
	if taken {
		return nil, reply(conn, refusedSession)
	}
	context.AfterFunc(in.ctx, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.sessions, h.Session)
	})
	if err := reply(conn, accepted); err != nil {
		return nil, in.fail(err)
	}
	in.acknowledge()
	go n.recallWhenStalled(in, h.Session)
	return in.session, nil
}

func (n *Network) resumeSession(conn net.Conn, h hello) error {
	n.mu.Lock()
	in := n.sessions[h.Session]
	n.mu.Unlock()
	if in == nil {
		return reply(conn, refusedSession)
	}
	in.moves.Lock()
	defer in.moves.Unlock()
	// An attempt that the peer has abandoned can arrive after a later one, when a link heals.
	if h.Carrier <= in.carrier {
		return reply(conn, refusedSession)
	}
	in.carrier = h.Carrier
	return in.move(conn, h.Carrier, func() error { return reply(conn, accepted) })
}

// closeSessionsLocked closes the sessions that a node has opened.
func (n *Network) closeSessionsLocked(from uint64) {
	for _, in := range n.sessions {
		if in.from == from {
			go in.Close() // closing TLS writes, and may wait for a dead link
		}
	}
}
