package peernet

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/range/peernet/route"
)

// Dial opens a stream to a peer, which follows the route to that peer. A stream to a gRPC proxy, or to a release before 0.4.0,
// is a plain connection. Once it has its turn, it gives up after MaxDialTimeout at the latest.
func (n *Network) Dial(ctx context.Context, node uint64) (net.Conn, error) {
	p, err := n.peer(node)
	if err != nil {
		return nil, err
	}
	ctx, cancel := n.beginDial(ctx, p)
	defer cancel()
	for {
		path := n.pathTo(p)
		conn, err := n.open(ctx, p, path)
		if err == nil || ctx.Err() != nil || p.ctx.Err() != nil || path.ctx.Err() == nil {
			return conn, err
		}
	}
}

// open opens a stream on one path. It gives up when the route changes.
func (n *Network) open(ctx context.Context, p *peer, path *path) (net.Conn, error) {
	ctx, cancel := either(ctx, path.ctx)
	defer cancel()
	stream, err := n.openSession(ctx, p, path)
	if !errors.Is(err, errNoProtocol) || path.via != 0 {
		return stream, err
	}
	plain, err := n.connect(ctx, p, path)
	if err != nil {
		return nil, err
	}
	// A forwarder in front of a starting peer resets connections as an older release does. Only a
	// hello that follows the plain connection shows which of them that has reached.
	if stream, err = n.openSession(ctx, p, path); errors.Is(err, errNoProtocol) {
		return &boundConn{plain, closeWith(path.ctx, plain)}, nil
	}
	_ = plain.Close() // nothing was sent on it
	return stream, err
}

// openSession opens a session, and keeps it on a working carrier until it ends.
func (n *Network) openSession(ctx context.Context, p *peer, path *path) (net.Conn, error) {
	conn, err := n.connect(ctx, p, path)
	if err != nil {
		return nil, err
	}
	var id sessionID
	rand.Read(id[:])
	if err := n.greet(ctx, conn, hello{Purpose: purposeOpen, To: p.id, Session: id}); err != nil {
		return nil, err
	}
	s := n.watchSession(conn, id, p.id, true)
	if s == nil {
		return nil, errors.Join(refusedSession, conn.Close())
	}
	s.acknowledge()
	go n.follow(s, id, p, path)
	return s, nil
}

// connect returns a connection to a peer on which a hello is due.
func (n *Network) connect(ctx context.Context, p *peer, path *path) (net.Conn, error) {
	if path.via != 0 {
		return n.dialRelayed(ctx, p, path.via)
	}
	p.activity.add(route.Activity.Sent) // the dial may hang
	conn, _, err := n.dialAny(ctx, n.endpointsOf(p), p.patience)
	if err != nil {
		return nil, err
	}
	return observedConn{Conn: conn, activity: &p.activity, dialled: true}, nil
}

// follow moves a session whenever the path to its peer changes or its carrier stalls. While a move
// fails, the session stays on its old carrier.
func (n *Network) follow(s *session, id sessionID, p *peer, on *path) {
	defer s.Close()
	ctx, cancel := either(s.ctx, p.ctx)
	defer cancel()
	var pause time.Duration
	for attempt := uint64(1); ; attempt++ {
		select {
		case <-on.ctx.Done():
		case <-s.watchdog.alarm:
			if !n.confirmStall(ctx, s, p, on) {
				continue
			}
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return
		}
		next := n.pathTo(p)
		err := n.resume(ctx, s, p, next, hello{Purpose: purposeResume, To: p.id, Session: id, Carrier: attempt})
		if err == nil {
			on, pause = next, 0
			continue
		}
		if errors.Is(err, refusedSession) {
			_ = s.fail(err) // its users get the error
			return
		}
		pause = n.longer(pause)
		background.RuntimeOf(ctx).Receive(ctx, next.ctx.Done(), pause)
	}
}

// confirmStall reports whether a session's carrier is stalled although the peer answers on a new
// connection. A paused peer must not be offered a carrier: it would later switch to one that has
// been given up, which ends the session.
func (n *Network) confirmStall(ctx context.Context, s *session, p *peer, on *path) bool {
	c := s.current()
	if !s.watchdog.stalled(c) {
		return false
	}
	// A peer that runs refuses this hello, which names no session.
	err := n.tell(ctx, p, on, hello{Purpose: purposeResume, To: p.id})
	if !errors.Is(err, refusedSession) || !s.watchdog.stalled(c) {
		return false
	}
	if id := fmt.Sprintf("%x", p.id); n.warnings.Allow(id, time.Now()) {
		n.cfg.Logger.Warn("a connection to a peer has stalled, so it is replaced; if this recurs, check firewalls, NAT and proxies between the two nodes, and whether either pauses",
			zap.String("peer", id))
	}
	return true
}

func (n *Network) resume(ctx context.Context, s *session, p *peer, path *path, h hello) error {
	ctx, cancel := n.beginDial(ctx, p)
	defer cancel()
	onPath, cancelOnPath := either(ctx, path.ctx)
	defer cancelOnPath()
	conn, err := n.connect(onPath, p, path)
	if err != nil {
		return err
	}
	// Another change of route must not interrupt this: the peer may have switched to conn already.
	return s.move(conn, h.Carrier, func() error { return n.greet(ctx, conn, h) })
}

// boundConn is a connection that a context closes.
type boundConn struct {
	net.Conn
	unbind func() bool
}

func (c *boundConn) Close() error {
	c.unbind()
	return c.Conn.Close()
}
