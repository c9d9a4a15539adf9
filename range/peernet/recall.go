package peernet

import (
	"context"
	"errors"
	"net"

	"github.com/hawser-kv/hawser/internal/background"
)

// recallWhenStalled asks the dialler of a session for a new carrier after each alarm, until the session
// ends. A dialler that only listens, as to a feed, cannot tell a dropped carrier from an idle one.
func (n *Network) recallWhenStalled(in *session, id sessionID) {
	for background.WaitFor(in.ctx, in.watchdog.alarm) {
		c := in.current()
		if !in.watchdog.stalled(c) {
			continue
		}
		// This direction may still work, and it is the only way to a standalone proxy.
		c.recalled.Store(true)
		in.acknowledgeSoon()
		p, err := n.peer(in.node)
		if err != nil {
			continue
		}
		err = n.tell(in.ctx, p, n.pathTo(p), hello{Purpose: purposeRecall, To: p.id, Session: id, Carrier: c.number})
		// The dialler has closed the session or has restarted.
		if errors.Is(err, refusedSession) {
			_ = in.fail(refusedSession) // its users get the error
		}
	}
}

// answerRecall has a session that this node has dialled moved to a new carrier, unless it has
// left the stalled one already. Both ends often notice a stall at the same time.
func (n *Network) answerRecall(conn net.Conn, h hello) error {
	if err := n.checkTarget(conn, h); err != nil {
		return err
	}
	s := n.session(h.Session)
	if s == nil || !s.dialler {
		return reply(conn, refusedSession)
	}
	if c := s.current(); c.number <= h.Carrier {
		s.watchdog.recall(c)
	}
	return reply(conn, accepted)
}

// tell sends a hello on a connection of its own and returns the reply. It gives up when the route changes.
func (n *Network) tell(ctx context.Context, p *peer, path *path, h hello) error {
	ctx, cancel := n.beginDial(ctx, p)
	defer cancel()
	defer context.AfterFunc(path.ctx, cancel)()
	conn, err := n.connect(ctx, p, path)
	if err != nil {
		return err
	}
	defer conn.Close()
	return n.greet(ctx, conn, h)
}
