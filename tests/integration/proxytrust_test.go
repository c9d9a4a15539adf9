package integration

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// demanding returns the settings of a port that has a certificate of the authority, and demands one.
func demanding(t *testing.T, a *certificates.Authority) transport.TLSInfo {
	pair := a.Issue(t, "server", nil)
	return transport.TLSInfo{CertFile: pair.Cert, KeyFile: pair.Key, TrustedCAFile: a.File, ClientCertAuth: true}
}

func enableLogins(t *testing.T, c *clientv3.Client) {
	must(t)(c.UserAdd(t.Context(), "root", "pw"))
	must(t)(c.UserGrantRole(t.Context(), "root", "root"))
	must(t)(c.AuthEnable(t.Context()))
}

func TestProtectedMembersAdmitOnlyTrustedProxies(t *testing.T) {
	t.Parallel()
	peers, clients := certificates.NewAuthority(t), certificates.NewAuthority(t)
	mutual, ofClients := demanding(t, peers), demanding(t, clients)
	encrypted := transport.TLSInfo{CertFile: mutual.CertFile, KeyFile: mutual.KeyFile}
	const served, refused, anonymous = "", "--accept-proxies accepts this", "--allow-anonymous accepts this"
	for name, c := range map[string]struct {
		logins, certificates, consent bool
		memberPeer, proxyPeer         transport.TLSInfo
		proxyDemands, allowAnonymous  bool
		want                          string
	}{
		"no protection":               {want: served},
		"logins":                      {logins: true, want: refused},
		"logins and consent":          {logins: true, consent: true, want: served},
		"logins and encrypted peers":  {logins: true, memberPeer: encrypted, proxyPeer: transport.TLSInfo{TrustedCAFile: peers.File}, want: refused},
		"logins and mutual TLS":       {logins: true, memberPeer: mutual, proxyPeer: mutual, want: served},
		"certificates":                {certificates: true, proxyDemands: true, want: refused},
		"certificates and mutual TLS": {certificates: true, memberPeer: mutual, proxyPeer: mutual, proxyDemands: true, want: served},
		"one CA":                      {certificates: true, memberPeer: ofClients, proxyPeer: ofClients, proxyDemands: true, want: served},
		"one CA and logins":           {logins: true, certificates: true, memberPeer: ofClients, proxyPeer: ofClients, proxyDemands: true, want: refused},
		"an open proxy":               {certificates: true, memberPeer: mutual, proxyPeer: mutual, want: anonymous},
		"an open proxy and consent":   {certificates: true, consent: true, want: anonymous},
		"an accepted open proxy":      {certificates: true, memberPeer: mutual, proxyPeer: mutual, allowAnonymous: true, want: served},
	} {
		t.Run(name, func(t *testing.T) {
			peerURLs := []url.URL{{Scheme: "http", Host: ports.Loopback(t)}}
			if !c.memberPeer.Empty() {
				peerURLs[0].Scheme = "https"
			}
			demands := false
			n := testcluster.NewCluster(t, 1, testcluster.Options{Configure: func(cfg *config.Config) {
				cfg.InitialCluster, cfg.ListenPeerURLs, cfg.InitialAdvertisePeerURLs = "", peerURLs, peerURLs
				cfg.AcceptJoins, cfg.InitialClusterToken = true, "opens the peer port"
				cfg.PeerTLS, cfg.AcceptProxies, cfg.BcryptCost = c.memberPeer, c.consent, 4
				if demands {
					cfg.ListenClientURLs[0].Scheme, cfg.ClientTLS = "https", ofClients
				}
			}}).Nodes[0]
			n.Restart()
			if c.logins {
				enableLogins(t, n.Client())
			}
			if demands = c.certificates; demands {
				n.Close()
				n.Restart()
			}
			_, err := testcluster.TryProxy(t, testcluster.Options{Configure: func(cfg *config.Config) {
				cfg.PeerTLS, cfg.AllowAnonymous = c.proxyPeer, c.allowAnonymous
				if c.proxyDemands {
					cfg.ListenClientURLs[0].Scheme, cfg.ClientTLS = "https", ofClients
				}
			}}, peerURLs[0].String())
			if (err == nil) != (c.want == served) || err != nil && (risk.Refused(err) == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("the proxy's start: %v, want %q", err, c.want)
			}
		})
	}
}

func TestProxyIsCutOffWhenLoginsBegin(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.AcceptProxies = 4, false }})
	sink, logs := observer.New(zap.WarnLevel)
	proxied := testcluster.StartProxy(t, testcluster.Options{Logger: zap.New(sink)}, cluster.PeerURL(0)).Client()
	must(t)(proxied.Put(t.Context(), "key", "public"))
	direct := cluster.Nodes[0].Client()
	enableLogins(t, direct)
	login, err := direct.Authenticate(t.Context(), "root", "pw")
	if err != nil {
		t.Fatal(err)
	}
	asRoot := (&upgradeCluster{t: t}).withToken(login.Token)
	awaitLogins(t, cluster.Nodes)
	must(t)(direct.Put(asRoot, "key", "private"))
	// A serializable read needs no sequencer, so the replicas themselves must refuse it.
	for _, serializable := range []bool{true, false} {
		ctx, cancel := context.WithTimeout(asRoot, time.Second)
		r, err := pb.NewKVClient(proxied.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("key"), Serializable: serializable})
		cancel()
		if err == nil {
			t.Fatalf("serializable=%t: the proxy has read %v", serializable, r.Kvs)
		}
	}
	testcluster.Wait(t, func() string { return "the reason in the proxy's log" }, func() bool {
		return logs.Filter(func(e observer.LoggedEntry) bool {
			why, _ := e.ContextMap()["error"].(string)
			return strings.Contains(why, "--accept-proxies")
		}).Len() > 0
	})
}

func TestOpenProxyStopsWhenMembersBeginToDemandCertificates(t *testing.T) {
	t.Parallel()
	var clientTLS transport.TLSInfo
	cluster := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) {
		c.AcceptProxies, c.ClientTLS = true, clientTLS
		if !clientTLS.Empty() {
			c.ListenClientURLs[0].Scheme = "https"
		}
	}})
	p := testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0))
	cluster.Nodes[0].Close()
	clientTLS = demanding(t, certificates.NewAuthority(t))
	cluster.Nodes[0].Restart()
	if err := deadline.Receive(t, p.Err()); !risk.Needs(err, risk.AllowAnonymous) {
		t.Errorf("the proxy ended with %v", err)
	}
}

// A node that asks which cluster a member belongs to has no ID yet, like a proxy.
func TestMembersThatRefuseProxiesAnswerOtherNodes(t *testing.T) {
	t.Parallel()
	refusing := testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.AcceptProxies = 4, false }}
	t.Run("a new member", func(t *testing.T) {
		e := startElastic(t, 2, refusing)
		e.retry("add", rpctypes.ErrUnhealthy, func() error { return second(e.via.MemberAddAsLearner(t.Context(), []string{e.PeerURL(2)})) })
		enableLogins(t, e.via)
		awaitLogins(t, e.Nodes)
		e.NewJoiner().Restart()
	})
	t.Run("a node with --join", func(t *testing.T) {
		s := newPodSet(t, 4, refusing)
		s.start(0, 1, 2)
		enableLogins(t, s.Nodes[0].Client())
		awaitLogins(t, s.Nodes[:3])
		s.start(3)
		s.awaitVoters()
	})
	t.Run("--force-new-cluster beside a majority", func(t *testing.T) {
		c := testcluster.StartCluster(t, 3, refusing)
		enableLogins(t, c.Nodes[0].Client())
		awaitLogins(t, c.Nodes)
		n, clusterID := c.Nodes[2], c.Nodes[0].Inside().Core().ClusterID
		n.Close()
		n.Reconfigure(func(c *config.Config) { c.ForceNewCluster = true })
		n.Restart()
		if got := n.Inside().Core().ClusterID; got != clusterID {
			t.Errorf("the member has left cluster %x for %x", clusterID, got)
		}
	})
}

func awaitLogins(t *testing.T, nodes []*testcluster.Node) {
	for _, n := range nodes {
		testcluster.Wait(t, func() string { return "logins" }, func() bool { return n.Inside().Core().Auth.View().Enabled() })
	}
}
