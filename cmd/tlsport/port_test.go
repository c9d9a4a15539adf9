package tlsport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

func TestABadReplacementKeepsTheLastGoodFiles(t *testing.T) {
	t.Parallel()
	ca, next := certificates.NewAuthority(t), certificates.NewAuthority(t)
	first, second, foreign := ca.Issue(t, "node", nil), ca.Issue(t, "node", nil), next.Issue(t, "node", nil)
	expired := ca.Issue(t, "node", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	// The files are links through "data", as in a Kubernetes secret.
	dir := t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	swap := func(p certificates.Pair, authorities ...string) {
		version := t.TempDir()
		certificates.Join(t, version+"/crt", p.Cert)
		certificates.Join(t, version+"/key", p.Key)
		certificates.Join(t, version+"/ca", authorities...)
		check(errors.Join(os.Symlink(version, dir+"/new"), os.Rename(dir+"/new", dir+"/data")))
	}
	swap(first, ca.File)
	cert, key, trusted := dir+"/crt", dir+"/key", dir+"/ca"
	check(errors.Join(os.Symlink("data/crt", cert), os.Symlink("data/key", key), os.Symlink("data/ca", trusted)))
	var port Port
	check(port.Open("peer", transport.TLSInfo{CertFile: cert, KeyFile: key, TrustedCAFile: trusted}, PeerRole{Calls: true}, NoStore{}, zap.NewNop()))

	want := func(when string, inUse certificates.Pair, authorities int, ofCert, ofCA string) {
		t.Helper()
		loaded, err := tls.LoadX509KeyPair(inUse.Cert, inUse.Key)
		check(err)
		files := port.Report(time.Now())
		if !slices.Equal(files[0].Fingerprints, []string{adminpb.Fingerprint(loaded.Leaf.Raw)}) || len(files[1].Fingerprints) != authorities {
			t.Errorf("%s: the wrong files are in use: %v", when, files)
		}
		for i, want := range []string{ofCert, ofCA} {
			if got := files[i].Rejected; (got == "") != (want == "") || !strings.Contains(got, want) || files[i].Fault != "" {
				t.Errorf("%s: got %v, want it rejected for %q", when, files[i], want)
			}
		}
	}
	certificates.Join(t, cert, second.Cert)
	want("a certificate before its key", first, 1, "does not match", "")
	certificates.Join(t, key, second.Key)
	want("then its key", second, 1, "", "")
	check(errors.Join(os.Truncate(cert, 100), os.Truncate(trusted, 0)))
	want("half written", second, 1, "incomplete", "is empty")
	check(os.Remove(dir + "/data"))
	want("missing", second, 1, "no such file", "no such file")
	swap(expired, ca.File, next.File)
	want("expired", second, 2, "has expired", "")
	swap(second, next.File)
	want("without its own authority", second, 2, "", "rejects this server's certificate")
	swap(second, ca.File)
	want("back again", second, 1, "", "")
	swap(foreign, ca.File)
	want("a certificate before its authority", second, 1, "rejects this server's certificate", "")
	certificates.Join(t, trusted, next.File)
	want("then its authority", foreign, 1, "", "")
}
