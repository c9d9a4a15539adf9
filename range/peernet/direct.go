package peernet

import (
	"context"
	"errors"
	"net"
)

// DialDirect connects to one of a member's peer URLs, for a process that is no member. The
// connection is not probed and never relayed.
func (n *Network) DialDirect(ctx context.Context, urls []string) (net.Conn, error) {
	endpoints, err := parseEndpoints(urls)
	if err != nil {
		return nil, err
	}
	conn, _, err := n.dialAny(ctx, endpoints)
	return conn, err
}

// DialMember is DialDirect for a known member. It fails with a WrongNodeError if another node
// answers. An older release cannot confirm who it is, so the caller must check that, too.
func (n *Network) DialMember(ctx context.Context, member Identity, urls []string) (net.Conn, error) {
	conn, err := n.DialDirect(ctx, urls)
	if err != nil {
		return nil, err
	}
	switch err := n.greet(ctx, conn, hello{Purpose: purposeDirect, Cluster: member.Cluster, To: member.Node}); {
	case errors.Is(err, errNoProtocol), errors.Is(err, refusedStranger):
		return n.DialDirect(ctx, urls)
	case err != nil:
		return nil, err
	}
	return conn, nil
}
