package node

import (
	"crypto/tls"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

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
