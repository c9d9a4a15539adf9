package tlsport

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/support/certificates"
)

func TestFaultsOfCertificatesNameTheirFlags(t *testing.T) {
	ca, now := certificates.NewAuthority(t), time.Now()
	good, foreign := ca.Issue(t, "node", nil), certificates.NewAuthority(t).Issue(t, "node", nil)
	lasting := ca.Issue(t, "node", func(c *x509.Certificate) { c.NotAfter = now.AddDate(1, 0, 0) })
	ofServer := ca.Issue(t, "node", func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} })
	ofClient := ca.Issue(t, "user", func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} })
	elsewhere := ca.Issue(t, "node", func(c *x509.Certificate) { c.IPAddresses = nil })
	files := func(p certificates.Pair) transport.TLSInfo {
		return transport.TLSInfo{CertFile: p.Cert, KeyFile: p.Key, TrustedCAFile: ca.File}
	}
	for name, c := range map[string]struct {
		port  string
		info  transport.TLSInfo
		after time.Duration
		want  string
	}{
		"good":                      {"peer", files(good), 0, ""},
		"for clients of another CA": {"client", files(foreign), 0, ""},
		"from another CA":           {"peer", files(foreign), 0, "--peer-cert-file: a member with"},
		"only for servers":          {"peer", files(ofServer), 0, "--peer-cert-file: a member with"},
		"only for clients":          {"client", files(ofClient), 0, "--cert-file: the certificate is not for a server"},
		"with another for calls":    {"peer", transport.TLSInfo{CertFile: ofServer.Cert, KeyFile: ofServer.Key, ClientCertFile: good.Cert, ClientKeyFile: good.Key, TrustedCAFile: ca.File}, 0, ""},
		"for another address":       {"peer", files(elsewhere), 0, "--peer-cert-file: a member with"},
		"no authority in the file":  {"client", transport.TLSInfo{TrustedCAFile: good.Key}, 0, "--trusted-ca-file: " + good.Key + " holds a private key"},
		"not yet valid":             {"client", files(good), -2 * time.Hour, "--cert-file: the certificate is not valid before"},
		"an expired CA":             {"client", files(lasting), 48 * time.Hour, "--trusted-ca-file: the authority has expired"},
		"a missing key":             {"client", files(certificates.Pair{Cert: good.Cert, Key: good.Key + ".gone"}), 0, "--cert-file: open"},
		"another key":               {"peer", transport.TLSInfo{ClientCertFile: good.Cert, ClientKeyFile: lasting.Key}, 0, "--peer-client-cert-file: " + good.Cert + " with " + lasting.Key + ": tls: private key does not match"},
		"no revocation list":        {"client", transport.TLSInfo{CRLFile: good.Cert}, 0, "--client-crl-file: " + good.Cert + " holds a certificate"},
	} {
		var port Port
		var got []string
		role := PeerRole{Serves: c.port == "peer", Calls: c.port == "peer", URLs: func() []string { return []string{"https://127.0.0.1:2380"} }}
		if err := port.Open(c.port, c.info, role, NoStore{}, zap.NewNop()); err != nil {
			got = append(got, err.Error())
		}
		for _, f := range port.Report(now.Add(c.after)) {
			if f.Fault != "" {
				got = append(got, "--"+f.Flag+": "+f.Fault)
			}
		}
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.HasPrefix(got[0], c.want)) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
