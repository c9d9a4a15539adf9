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
		TLS:  c.nodes[1].cfg.TLS,
		Dial: func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, 0, address) },
	})
	setPeers(c.t, n, c.urls)
	return n
}

func TestProxyStreamSurvivesACutAndReturnsToTheDirectLink(t *testing.T) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("TLS=", secure), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, secure, nil).join()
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
	c := newCluster(t, true, nil).join()
	c.cut(0, 2)
	mustEcho(t, dial(t, c.addProxy(), 2))
}

// No member takes a proxy for a peer.
func TestWhatAProxyMayAsk(t *testing.T) {
	c := newCluster(t, false, nil).join()
	proxy := c.addProxy()
	mustEcho(t, dial(t, proxy, 2))
	foreign := newComplete(Config{ClusterID: 0xc2})
	defer foreign.Stop()
	for _, tt := range []struct {
		hello
		accepted bool
	}{
		{hello{Purpose: purposeProxyProbe, To: 2}, true},
		{hello{Purpose: purposeRelay, To: 3}, true},
		{hello{Purpose: purposeRelay, To: 3, Cluster: 0xc2}, false},
		{hello{Purpose: purposeProbe, To: 2}, false},
		{hello{Purpose: purposeTunnel, To: 2}, false},
	} {
		p, err := proxy.peer(2)
		if err == nil {
			err = map[uint64]*Network{0: proxy, 0xc2: foreign}[tt.Cluster].tell(t.Context(), p, &path{ctx: t.Context()}, tt.hello)
		}
		if tt.accepted && err != nil || !tt.accepted && !errors.Is(err, refusedStranger) {
			t.Errorf("%+v: %v", tt.hello, err)
		}
	}
}
