package peernet

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
)

// dialRelayed connects to a peer through a relay. TLS, if the peer's URL asks for it, runs from end
// to end inside the two connections.
func (n *Network) dialRelayed(ctx context.Context, p *peer, via uint64) (net.Conn, error) {
	relay, err := n.peer(via)
	if err != nil {
		return nil, err
	}
	target := n.endpointsOf(p)[0]
	conn, _, err := n.dialAny(ctx, n.endpointsOf(relay), p.patience)
	if err == nil {
		err = n.greet(ctx, conn, hello{Purpose: purposeRelay, To: p.id, Secure: target.secure})
	}
	if err != nil {
		return nil, fmt.Errorf("relay %x: %w", via, err)
	}
	if target.secure {
		return n.secure(ctx, conn, target)
	}
	return conn, nil
}

// relay connects a member's or a proxy's stream to a member, over the direct link and at an address from
// this node's own member list. It returns when either side ends.
func (n *Network) relay(from *peer, conn net.Conn, h hello) error {
	to, err := n.peer(h.To)
	if err != nil {
		return reply(conn, refusedTarget)
	}
	ctx, cancel := either(from.ctx, to.ctx)
	defer cancel()
	onward, err := n.dialTunnel(ctx, to, h.Secure)
	if err != nil {
		return reply(conn, refusedTarget)
	}
	closeWith(ctx, onward)
	closeWith(ctx, conn)
	if err := reply(conn, accepted); err != nil {
		return err
	}
	go func() {
		defer cancel()
		_, _ = io.Copy(onward, conn) // both ends see the stream end
	}()
	_, err = io.Copy(conn, onward)
	return err
}

func (n *Network) dialTunnel(ctx context.Context, to *peer, secure bool) (net.Conn, error) {
	endpoints := slices.DeleteFunc(n.endpointsOf(to), func(e endpoint) bool { return e.secure != secure })
	if len(endpoints) == 0 {
		return nil, refusedTarget
	}
	ctx, cancel := to.patience.Limit(ctx, n.DialTimeout())
	defer cancel()
	conn, _, err := n.dialAny(ctx, endpoints, to.patience)
	if err != nil {
		return nil, err
	}
	return conn, n.greet(ctx, conn, hello{Purpose: purposeTunnel, To: to.id})
}
