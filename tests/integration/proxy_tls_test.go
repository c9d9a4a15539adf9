package integration

import (
	"net/url"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The member is a single node, whose peer port --accept-proxies opens.
func TestProxyWithTLS(t *testing.T) {
	peers, clients := certificates.NewAuthority(t), certificates.NewAuthority(t)
	info := func(a *certificates.Authority, name string) transport.TLSInfo {
		pair := a.Issue(t, name, nil)
		return transport.TLSInfo{CertFile: pair.Cert, KeyFile: pair.Key, TrustedCAFile: a.File, ClientCertAuth: true}
	}
	peerURLs := []url.URL{{Scheme: "https", Host: ports.Loopback(t)}}
	member := info(peers, "member")
	n := testcluster.NewCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) {
		c.InitialCluster, c.ListenPeerURLs, c.InitialAdvertisePeerURLs = "", peerURLs, peerURLs
		c.PeerTLS, c.AcceptProxies = member, true
	}}).Nodes[0]
	n.Restart()

	withPeer := func(peer transport.TLSInfo, opt testcluster.Options) (*testcluster.Proxy, error) {
		return testcluster.TryProxy(t, testcluster.Options{Configure: func(c *config.Config) {
			if opt.Configure != nil {
				opt.Configure(c)
			}
			c.ListenClientURLs[0].Scheme, c.ClientTLS, c.PeerTLS = "https", info(clients, "proxy"), peer
		}}, peerURLs[0].String())
	}
	if _, err := withPeer(transport.TLSInfo{TrustedCAFile: peers.File}, impatient); err == nil || !strings.Contains(err.Error(), "TLS flags") {
		t.Errorf("a proxy without a peer certificate: %v", err)
	}
	p, err := withPeer(info(peers, "proxy"), testcluster.Options{})
	if err != nil {
		t.Fatal(err)
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + p.ClientAddr()}, TLS: clients.Client(t, clients.Issue(t, "user", nil)), Logger: zap.NewNop(),
		DialOptions: deadline.DialOptions(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	must(t)(c.Put(t.Context(), "a", "v"))
}
