package peernet

import (
	"context"
	"net"
	"time"

	"github.com/hawser-kv/hawser/internal/timing/patience"
)

// DialDirect connects to one of a member's peer URLs, for a process that is no member. The
// connection is not probed and never relayed.
func (n *Network) DialDirect(ctx context.Context, urls []string) (net.Conn, error) {
	endpoints, err := parseEndpoints(urls)
	if err != nil {
		return nil, err
	}
	ctx, cancel := n.cfg.unlisted.Limit(ctx, n.DialTimeout())
	defer cancel()
	conn, _, err := n.dialAny(ctx, endpoints, n.cfg.unlisted)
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
	ctx, cancel := n.cfg.unlisted.Limit(ctx, n.DialTimeout())
	defer cancel()
	p := &peer{id: member.Node, cluster: member.Cluster, ctx: n.ctx, endpoints: endpoints, path: &path{ctx: n.ctx}, patience: n.cfg.unlisted}
	return n.open(ctx, p, p.path)
}

// SlowPeers keeps the back-off of DialDirect and DialMember beyond one Network. The zero value is ready for use, and
// it is safe for concurrent use.
type SlowPeers struct{ table patience.Table }

// Limit bounds a request on a new connection to base, or more if TLS handshakes with the URLs have been slow.
// The connection must be dialled with the returned configuration.
func (s *SlowPeers) Limit(ctx context.Context, cfg Config, urls []string, base time.Duration) (context.Context, Config, context.CancelFunc) {
	ctx, unlisted, cancel := s.table.Limit(ctx, urls, base)
	cfg.unlisted = unlisted
	return ctx, cfg, cancel
}
