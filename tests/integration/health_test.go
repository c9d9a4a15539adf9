package integration

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// hasOnly reports whether the status is degraded by one problem, of a kind and with a text in its message.
func hasOnly(kind, text string) func(*adminpb.ClusterStatusResponse) bool {
	return func(st *adminpb.ClusterStatusResponse) bool {
		return st.Health == "degraded" && len(st.Problems) == 1 && st.Problems[0].Kind == kind && strings.Contains(st.Problems[0].Message, text)
	}
}

func TestThreeMembersAreTooFewForFiveReplicas(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 5 }})
	tooFew := hasOnly("too-few-voters", "3 of the 5")
	set := func(s *adminpb.ClusterSettings) {
		must(t)(e.admin().SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: s}))
	}
	e.awaitStatus("--replicas=5", tooFew)
	set(&adminpb.ClusterSettings{ReplicasAuto: new(true)})
	e.awaitStatus("replicas=auto", isHealthy)
	set(&adminpb.ClusterSettings{Replicas: new(uint32(5))})
	e.awaitStatus("replicas=5", tooFew)
}

func TestStatusNamesTheZoneWhoseLossStopsTheCluster(t *testing.T) {
	t.Parallel()
	zones := map[string]string{"n1": "a", "n2": "a", "n3": "b"}
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.Zone = zones[c.Name] }})
	e.awaitStatus("two members in one zone", hasOnly("zone-holds-quorum", `zone "a" would stop the cluster`))
	zones["n2"] = "c"
	e.Nodes[1].Close()
	e.Nodes[1].Restart()
	e.awaitStatus("three zones", isHealthy)
}

func TestStatusNamesCertificatesThatNewConnectionsCannotUse(t *testing.T) {
	t.Parallel()
	ca := certificates.NewAuthority(t)
	pairs := map[string]certificates.Pair{}
	urls := map[string]url.URL{}
	var members []string
	for _, name := range []string{"n1", "n2", "n3"} {
		pairs[name], urls[name] = ca.Issue(t, name, nil), url.URL{Scheme: "https", Host: ports.Loopback(t)}
		members = append(members, name+"=https://"+urls[name].Host)
	}
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) {
		c.PeerTLS = transport.TLSInfo{CertFile: pairs[c.Name].Cert, KeyFile: pairs[c.Name].Key, TrustedCAFile: ca.File, ClientCertAuth: true}
		c.InitialCluster = strings.Join(members, ",")
		c.ListenPeerURLs, c.InitialAdvertisePeerURLs = []url.URL{urls[c.Name]}, []url.URL{urls[c.Name]}
	}})
	e.awaitStatus("good certificates", isHealthy)

	pairs["n2"].Replace(t, ca.Issue(t, "n2", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }))
	e.awaitStatus("an expired certificate", hasOnly("certificate-unusable", "--peer-cert-file: the certificate has expired"))
	renewed := ca.Issue(t, "n2", nil)
	must(t)(nil, os.Rename(renewed.Cert, pairs["n2"].Cert))
	e.awaitStatus("a certificate without its key", hasOnly("certificate-unusable", "does not match"))
	must(t)(nil, os.Rename(renewed.Key, pairs["n2"].Key))
	e.awaitStatus("the renewal", isHealthy)
}

func TestRangesHaveTheSizesThatUsageShows(t *testing.T) {
	t.Parallel()
	c := statisticsOf(t, testcluster.Start(t, testcluster.Options{}))
	prefixes := []string{"/a/", "/b/", "/c/"}
	for i, kibibytes := range []int{977, 4, 249} {
		c.load(kibibytes, 1<<10, func(n int) string { return fmt.Sprint(prefixes[i], n) })
	}
	for _, key := range prefixes[1:] {
		c.check(c.admin.SplitRange(t.Context(), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}}))
	}
	listed, err := c.admin.ListRanges(t.Context(), &adminpb.ListRangesRequest{})
	c.check(nil, err)
	for i, prefix := range prefixes {
		want := c.usage(&adminpb.UsageRequest{Prefix: []byte(prefix)}).Root.Bytes
		if got := listed.Ranges[i].ApproximateBytes; want < 4<<10 || got != uint64(want) {
			t.Errorf("the range of %s has %d bytes, and its usage is %d", prefix, got, want)
		}
	}
}
