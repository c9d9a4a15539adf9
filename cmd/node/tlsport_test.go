package node

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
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
	var port securedPort
	check(port.open("peer", transport.TLSInfo{CertFile: cert, KeyFile: key, TrustedCAFile: trusted}, peerRole{calls: true}, zap.NewNop()))

	want := func(when string, inUse certificates.Pair, authorities int, ofCert, ofCA string) {
		t.Helper()
		loaded, err := tls.LoadX509KeyPair(inUse.Cert, inUse.Key)
		check(err)
		files := port.report(time.Now())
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

func TestTheListOfAnotherAuthorityUndoesNoRevocation(t *testing.T) {
	t.Parallel()
	ca, other := certificates.NewAuthority(t), certificates.NewAuthority(t)
	trusted, list := filepath.Join(t.TempDir(), "ca"), filepath.Join(t.TempDir(), "crl")
	certificates.Join(t, trusted, ca.File)
	certificates.Join(t, list, ca.Revoke(t))
	var port securedPort
	if err := port.open("client", transport.TLSInfo{TrustedCAFile: trusted, CRLFile: list}, peerRole{}, zap.NewNop()); err != nil {
		t.Fatal(err)
	}
	want := func(when, file string, revoked int, rejected bool) {
		t.Helper()
		certificates.Join(t, list, file)
		f, got := port.report(time.Now())[1], len(port.reload()[revokedFile].lists[0].serials)
		if got != revoked || strings.Contains(f.Rejected, "no trusted authority") != rejected {
			t.Errorf("%s: %d are revoked: %v", when, got, f)
		}
	}
	want("with nothing to lose", other.Revoke(t), 0, false)
	want("a revocation", ca.Revoke(t, ca.Issue(t, "leaked", nil)), 1, false)
	want("the wrong list", other.Revoke(t), 1, true)
	certificates.Join(t, trusted, other.File)
	want("then its authority", other.Revoke(t), 0, false)
}

func TestRevokedAndUntrustedClientsLoseTheirConnections(t *testing.T) {
	t.Parallel()
	ca, old := certificates.NewAuthority(t), certificates.NewAuthority(t)
	server, good, revoked := ca.Issue(t, "server", nil), ca.Issue(t, "good", nil), ca.Issue(t, "revoked", nil)
	var outdated certificates.Pair
	for range 3 { // until it has the serial number of revoked
		outdated = old.Issue(t, "outdated", nil)
	}
	trusted := filepath.Join(t.TempDir(), "ca")
	certificates.Join(t, trusted, ca.File, old.File)
	n, err := startSecure(t, func(c *config.Config) {
		c.ClientTLS = transport.TLSInfo{CertFile: server.Cert, KeyFile: server.Key, TrustedCAFile: trusted, CRLFile: ca.Revoke(t)}
	})
	if err != nil {
		t.Fatal(err)
	}
	defer closeTest(t, n)
	// connect returns a client that tries to resume its session, and awaits the end of its open connection.
	connect := func(p certificates.Pair) (as *tls.Config, awaitEnd func()) {
		as = ca.Client(t, p)
		as.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		c, err := tls.Dial("tcp", n.ClientAddr(), as)
		if err == nil {
			_, err = io.WriteString(c, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
		}
		if err == nil {
			_, err = c.Read(make([]byte, 1))
		}
		if err != nil {
			t.Fatal(err)
		}
		return as, func() {
			defer c.Close()
			_ = c.SetReadDeadline(time.Now().Add(time.Minute))
			if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Error("the connection stays open")
			}
		}
	}
	asRevoked, endOfRevoked := connect(revoked)
	asOutdated, endOfOutdated := connect(outdated)
	want := func(what string, as *tls.Config, served bool) {
		t.Helper()
		if err := put(t, n.listeners[0], as); (err == nil) != served {
			t.Errorf("%s: %v", what, err)
		}
	}
	ca.Revoke(t, revoked)
	endOfRevoked()
	want("revoked", asRevoked, false)
	want("the same serial number of another authority", asOutdated, true)
	certificates.Join(t, trusted, ca.File)
	want("of a removed authority", asOutdated, false)
	endOfOutdated()
	want("good", ca.Client(t, good), true)
}
