package node

import (
	"crypto/x509"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

func TestPeerTrustWarning(t *testing.T) {
	clients, peers := certificates.NewAuthority(t), certificates.NewAuthority(t)
	intermediate := peers.Issue(t, "intermediate", func(c *x509.Certificate) {
		c.IsCA, c.BasicConstraintsValid, c.KeyUsage = true, true, x509.KeyUsageCertSign
	})
	var both []byte
	for _, file := range []string{peers.File, clients.File} {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		both = append(both, content...)
	}
	bundle := filepath.Join(t.TempDir(), "bundle.crt")
	if err := os.WriteFile(bundle, both, 0o600); err != nil {
		t.Fatal(err)
	}
	trusting := func(file string, names ...string) transport.TLSInfo {
		return transport.TLSInfo{ClientCertAuth: true, TrustedCAFile: file, AllowedCNs: names}
	}
	const shared, open = "trusts a CA of", "asks for no certificate"
	for _, tc := range []struct {
		name         string
		client, peer transport.TLSInfo
		scheme, want string
	}{
		{"separate CAs", trusting(clients.File), trusting(peers.File), "https", ""},
		{"no client certificates", transport.TLSInfo{}, transport.TLSInfo{}, "http", ""},
		{"one CA", trusting(clients.File), trusting(clients.File), "https", shared},
		{"one CA, named peers", trusting(clients.File), trusting(clients.File, "peer"), "https", ""},
		{"a bundle", trusting(clients.File), trusting(bundle), "https", shared},
		{"the client CA is below the peer CA", trusting(intermediate.Cert), trusting(peers.File), "https", shared},
		{"the peer CA is below the client CA", trusting(peers.File), trusting(intermediate.Cert), "https", ""},
		{"the system's CAs", trusting(""), trusting(""), "https", shared},
		{"no peer certificates", trusting(clients.File), transport.TLSInfo{}, "https", open},
		{"no peer TLS", trusting(clients.File), trusting(peers.File), "http", open},
	} {
		got := peerTrustWarning(&config.Config{ClientTLS: tc.client, PeerTLS: tc.peer, ListenPeerURLs: []url.URL{{Scheme: tc.scheme, Host: "127.0.0.1:1"}}})
		if (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s: warning %q, want %q", tc.name, got, tc.want)
		}
	}
}
