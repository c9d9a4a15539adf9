package peernet

import (
	"context"
	"net"
)

// DialDirect connects to one of a member's peer URLs, for a process that is no member. The
// connection is not probed and never relayed.
func (n *Network) DialDirect(ctx context.Context, urls []string) (net.Conn, error) {
	endpoints, err := parseEndpoints(urls)
	if err != nil {
		return nil, err
	}
	ctx, cancel := n.cfg.Unlisted.Limit(ctx, n.DialTimeout())
	defer cancel()
	conn, _, err := n.dialAny(ctx, endpoints, n.cfg.Unlisted)
	return conn, err
}

// DialMember opens a session with a known member, for a process that is no member. It is never
// relayed. It fails with a WrongNodeError if another node answers. An older release cannot confirm
// who it is, so the caller must check that, too.
func (n *Network) DialMember(ctx context.Context, member Identity, urls []string) (net.Conn, error) {
	endpoints, err := parseEndpoints(urls)
	if err != nil {
		return nil, err
	}
	ctx, cancel := n.cfg.Unlisted.Limit(ctx, n.DialTimeout())
	defer cancel()
	p := &peer{id: member.Node, cluster: member.Cluster, ctx: n.ctx, endpoints: endpoints, path: &path{ctx: n.ctx}, patience: n.cfg.Unlisted}
	return n.open(ctx, p, p.path)
}
