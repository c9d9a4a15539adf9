package peernet

import (
	"context"
	"net"
)

// DialPatiently is Dial for a caller that does not try again. It retries, at most so many times, while
// TLS connections time out and so earn a longer timeout.
func (n *Network) DialPatiently(ctx context.Context, node uint64, retries int) (net.Conn, error) {
	p, err := n.peer(node)
	if err != nil {
		return nil, err
	}
	for ; ; retries-- {
		before := p.patience.Doublings()
		conn, err := n.Dial(ctx, node)
		if err == nil || retries == 0 || ctx.Err() != nil || p.patience.Doublings() <= before {
			return conn, err
		}
	}
}
