package peernet

import (
	"net"
)

// acceptSession answers the hello of a new session and returns its stream.
func (n *Network) acceptSession(conn net.Conn, h hello) (net.Conn, error) {
	s := n.watchSession(conn, h.Session, h.From, false)
	if s == nil {
		return nil, reply(conn, refusedSession)
	}
	if err := reply(conn, accepted); err != nil {
		return nil, s.fail(err)
	}
	s.acknowledge()
	go n.recallWhenStalled(s, h.Session)
	return s, nil
}

// resumeSession makes conn the carrier of a session that another node has opened.
func (n *Network) resumeSession(conn net.Conn, h hello) error {
	s := n.session(h.Session)
	if s == nil || s.dialler {
		return reply(conn, refusedSession)
	}
	s.resumed.Lock()
	defer s.resumed.Unlock()
	// An attempt that the peer has abandoned can arrive after a later one, when a link heals.
	if h.Carrier <= s.resumed.carrier {
		return reply(conn, refusedSession)
	}
	s.resumed.carrier = h.Carrier
	return s.move(conn, h.Carrier, func() error { return reply(conn, accepted) })
}

// closeSessionsLocked closes the sessions that a node has opened.
func (n *Network) closeSessionsLocked(from uint64) {
	for _, s := range n.sessions {
		if s.node == from && !s.dialler {
			go s.Close() // closing TLS writes, and may wait for a dead link
		}
	}
}
