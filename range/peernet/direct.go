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
	conn, _, err := n.dialAny(ctx, endpoints)
	return conn, err
}
