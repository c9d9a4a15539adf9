package processes

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// StartProxy starts `hawser proxy` on the loopback address and waits until it serves. It joins at
// the peer URLs of all members. The result is in Proxies, not in Members, and has no Peer.
func (c *Cluster) StartProxy(ctx context.Context, flags ...string) (*Member, error) {
	return c.StartProxyAt(ctx, 0, flags...)
}

// StartProxyAt is StartProxy at a place of the cluster's Network. At a place without a member, the
// proxy is not affected by cuts between members.
func (c *Cluster) StartProxyAt(ctx context.Context, place int, flags ...string) (*Member, error) {
	var seeds []string
	for _, m := range c.Members {
		seeds = append(seeds, m.PeerURL())
	}
	return c.startProxy(ctx, place, func(p *Member) []string {
		return append([]string{"proxy", "--join", strings.Join(seeds, ","), "--listen-client-urls", p.ClientURL()}, flags...)
	})
}

// StartEtcdProxy is StartProxy for a cluster of etcd, and starts `etcd grpc-proxy`.
func (c *Cluster) StartEtcdProxy(ctx context.Context) (*Member, error) {
	var endpoints []string
	for _, m := range c.Members {
		endpoints = append(endpoints, m.Client)
	}
	return c.startProxy(ctx, 0, func(p *Member) []string {
		return []string{"grpc-proxy", "start", "--endpoints", strings.Join(endpoints, ","), "--listen-addr", p.Client, "--advertise-client-url", p.Client, "--data-dir", p.dataDir()}
	})
}

// startProxy starts a proxy with the command line that args returns for it.
func (c *Cluster) startProxy(ctx context.Context, place int, args func(*Member) []string) (*Member, error) {
	r, err := c.opt.Network.reserve(place)
	if err != nil {
		return nil, err
	}
	c.reserved = append(c.reserved, r)
	p := &Member{Name: fmt.Sprintf("proxy%d", len(c.Proxies)+1), Client: r.Address, cluster: c, place: place}
	p.proxyArgs = args(p)
	c.Proxies = append(c.Proxies, p)
	if err := p.Start(); err != nil {
		return nil, err
	}
	return p, c.Await(ctx, p)
}

// all returns the members and the proxies.
func (c *Cluster) all() []*Member { return slices.Concat(c.Members, c.Proxies) }
