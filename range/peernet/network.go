// Package peernet opens byte streams between the members of a cluster.
package peernet

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"
)

// Config configures a Network.
type Config struct {
	NodeID uint64
	// ElectionTimeout scales all timeouts. Default 1 s.
	ElectionTimeout time.Duration
	// ClientTLS returns the TLS settings for https peers. It is called at most once. Default:
	// the system's roots and no client certificate.
	ClientTLS func() (*tls.Config, error)
	// Dial opens a socket. Default net.Dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Proxy selects the proxy for a peer URL. Default http.ProxyFromEnvironment.
	Proxy func(*http.Request) (*url.URL, error)
}

// Network is one node's view of its peers. It is safe for concurrent use.
type Network struct {
	cfg       Config
	clientTLS func() (*tls.Config, error)

	mu    sync.Mutex
	peers map[uint64]*peer
}

type peer struct {
	endpoints []endpoint
	preferred int // index of the endpoint that answered last
	ctx       context.Context
	cancel    context.CancelFunc
}

// New returns a Network without peers.
func New(cfg Config) *Network {
	if cfg.ElectionTimeout == 0 {
		cfg.ElectionTimeout = time.Second
	}
	if cfg.ClientTLS == nil {
		cfg.ClientTLS = func() (*tls.Config, error) { return &tls.Config{}, nil }
	}
	if cfg.Dial == nil {
		cfg.Dial = new(net.Dialer).DialContext
	}
	if cfg.Proxy == nil {
		cfg.Proxy = http.ProxyFromEnvironment
	}
	return &Network{cfg: cfg, clientTLS: sync.OnceValues(cfg.ClientTLS)}
}

// SetPeers replaces the set of peers, given as peer URLs by node ID. After an error nothing has
// changed.
func (n *Network) SetPeers(urls map[uint64][]string) error {
	parsed := make(map[uint64][]endpoint, len(urls))
	for id, list := range urls {
		endpoints, err := parseEndpoints(list)
		if err == nil && slices.ContainsFunc(endpoints, func(e endpoint) bool { return e.secure }) {
			_, err = n.clientTLS()
		}
		if err != nil {
			return fmt.Errorf("node %x: %w", id, err)
		}
		parsed[id] = endpoints
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	peers := make(map[uint64]*peer, len(parsed))
	for id, endpoints := range parsed {
		p := n.peers[id]
		if p == nil || !slices.Equal(p.endpoints, endpoints) {
			p = &peer{endpoints: endpoints}
			p.ctx, p.cancel = context.WithCancel(context.Background())
		}
		peers[id] = p
	}
	for id, p := range n.peers {
		if peers[id] != p {
			p.cancel()
		}
	}
	n.peers = peers
	return nil
}

// Dial opens a stream to a peer. It is closed when the peer is removed or its URLs change.
func (n *Network) Dial(ctx context.Context, node uint64) (net.Conn, error) {
	n.mu.Lock()
	p := n.peers[node]
	if p == nil {
		n.mu.Unlock()
		return nil, fmt.Errorf("node %x is not a member", node)
	}
	endpoints := startingAt(p.endpoints, p.preferred)
	n.mu.Unlock()
	conn, e, err := n.dialAny(ctx, endpoints)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	p.preferred = slices.Index(p.endpoints, e)
	n.mu.Unlock()
	return &boundConn{conn, context.AfterFunc(p.ctx, func() { _ = conn.Close() })}, nil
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

// DialTimeout is how long a caller should allow for Dial.
func (n *Network) DialTimeout() time.Duration { return max(2*time.Second, 2*n.cfg.ElectionTimeout) }
