package peernet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"

	"github.com/hawser-kv/hawser/range/peernet/route"
)

// addProxy returns the network of a standalone proxy, which is node 0 in cuts.
func (c *cluster) addProxy() *Network {
	n := newNetwork(c.t, Config{
		Quiet: func() bool { return true }, ClientTLS: c.nodes[1].cfg.ClientTLS,
		Dial: func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, 0, address) },
	})
	setPeers(c.t, n, c.urls)
	return n
}

func relayingProxies(cfg *Config) {
	cfg.Quiet, cfg.RelaysProxies = func() bool { return true }, func() bool { return true }
}

func TestProxyStreamSurvivesACutAndReturnsToTheDirectLink(t *testing.T) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("TLS=", secure), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, secure, relayingProxies).join()
			proxy := c.addProxy()
			routeIs := func(kind route.Kind) {
				until(t, fmt.Sprint("a route of kind ", kind), func() bool { return proxy.Routes()[2].Kind == kind })
			}
			routeIs(route.Direct)
			progress := pump(t, dial(t, proxy, 2))
			progress()
			c.cut(0, 2)
			routeIs(route.Relayed)
			progress()
			c.heal()
			routeIs(route.Direct)
			progress()
		})
	}
}

func TestProxyStartsWhileItsLinkIsCut(t *testing.T) {
	c := newCluster(t, true, relayingProxies).join()
	c.cut(0, 2)
	mustEcho(t, dial(t, c.addProxy(), 2))
}

// Members that relay no proxies yet still serve them directly. No member takes a proxy for a peer.
func TestWhatAProxyMayAsk(t *testing.T) {
	for _, relays := range []bool{false, true} {
		c := newCluster(t, false, func(cfg *Config) { cfg.RelaysProxies = func() bool { return relays } }).join()
		proxy := c.addProxy()
		mustEcho(t, dial(t, proxy, 2))
		for _, tt := range []struct {
			hello
			accepted bool
		}{
			{hello{Purpose: purposeProxyProbe, To: 2}, relays},
			{hello{Purpose: purposeRelay, To: 3}, relays},
			{hello{Purpose: purposeRelay, To: 3, Cluster: 0xc2}, false},
			{hello{Purpose: purposeProbe, To: 2}, false},
			{hello{Purpose: purposeTunnel, To: 2}, false},
		} {
			p, err := proxy.peer(2)
			if err == nil {
				err = proxy.tell(t.Context(), p, &path{ctx: t.Context()}, tt.hello)
			}
			if tt.accepted && err != nil || !tt.accepted && !errors.Is(err, refusedStranger) {
				t.Errorf("relays %t, %+v: %v", relays, tt.hello, err)
			}
		}
	}
}
