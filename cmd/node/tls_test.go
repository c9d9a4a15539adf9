package node

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

var anySecurePort = []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}}

// tasksOf returns a group that ends with the test.
func tasksOf(t *testing.T) *background.Group {
	g := background.NewGroup(background.System{})
	t.Cleanup(func() {
		g.Stop()
		g.Wait()
	})
	return g
}

func startSecure(t *testing.T, change func(*config.Config)) (*Node, error) {
	t.Helper()
	cfg := Config{Logger: zaptest.NewLogger(t)}
	cfg.DataDir = t.TempDir()
	cfg.ListenClientURLs = anySecurePort
	change(&cfg.Config)
	cfg.EnsureDefaults()
	return Start(t.Context(), cfg)
}

// put writes a key over a new connection. A refusal is the error of its handshake.
func put(t *testing.T, l net.Listener, as *tls.Config) error {
	t.Helper()
	c, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(as.Clone())))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }() // the answer is there
	_, err = pb.NewKVClient(c).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
	return err
}

// get asks for the health as a program does that can speak HTTP/2, too.
func get(l net.Listener, as *tls.Config) error {
	web := &http.Transport{TLSClientConfig: as.Clone(), ForceAttemptHTTP2: true}
	defer web.CloseIdleConnections()
	resp, err := (&http.Client{Transport: web}).Get("https://" + l.Addr().String() + "/health")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && !strings.Contains(string(body), `"health":"true"`) {
		return &url.Error{Op: "health", URL: resp.Status, Err: io.ErrUnexpectedEOF}
	}
	return err
}

// TestClientsNeedTheRightCertificate covers etcd/TL1 to etcd/TL3 on each listener and in each mode
// (GHSA-3wh4-j44w-pg92: etcd did not look at the list of revoked ones in one of them).
func TestClientsNeedTheRightCertificate(t *testing.T) {
	ca, foreign := certificates.NewAuthority(t), certificates.NewAuthority(t)
	server, good, revoked := ca.Issue(t, "server", nil), ca.Issue(t, "good", nil), ca.Issue(t, "revoked", nil)
	elsewhere := ca.Issue(t, "elsewhere", func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = []string{"elsewhere.example"}, nil })
	clients := []struct {
		what string
		as   *tls.Config
		ok   bool
	}{
		{"a good certificate", ca.Client(t, good), true},
		{"no certificate", ca.Client(t), false},
		{"a certificate of another authority", ca.Client(t, foreign.Issue(t, "good", nil)), false},
		{"a revoked certificate", ca.Client(t, revoked), false},
		{"a certificate of another host", ca.Client(t, elsewhere), false},
		{"trust in another authority", foreign.Client(t, good), false},
	}
	for _, split := range []bool{false, true} {
		n, err := startSecure(t, func(c *config.Config) {
			c.ClientTLS = transport.TLSInfo{
				CertFile: server.Cert, KeyFile: server.Key, TrustedCAFile: ca.File, ClientCertAuth: true,
				CRLFile: ca.Revoke(t, revoked), AllowedHostnames: []string{"other.example", "localhost"},
			}
			c.ListenMetricsURLs = anySecurePort
			if split {
				c.ListenClientHTTPURLs = anySecurePort
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		web := n.listeners[0]
		if split {
			web = n.webListeners[0]
		}
		for _, c := range clients {
			for where, err := range map[string]error{
				"gRPC": put(t, n.listeners[0], c.as), "HTTP": get(web, c.as), "metrics": get(n.metricsListeners[0], c.as),
			} {
				if (err == nil) != c.ok {
					t.Errorf("%s with %s (HTTP apart: %v): %v", where, c.what, split, err)
				}
			}
		}
		closeTest(t, n)
	}
}

// TestRenewedCertificatesAreUsed covers etcd/TL4.
func TestRenewedCertificatesAreUsed(t *testing.T) {
	ca := certificates.NewAuthority(t)
	server := ca.Issue(t, "server", nil)
	n, err := startSecure(t, func(c *config.Config) { c.ClientTLS = transport.TLSInfo{CertFile: server.Cert, KeyFile: server.Key} })
	if err != nil {
		t.Fatal(err)
	}
	defer closeTest(t, n)
	shown := func() string {
		c, err := tls.Dial("tcp", n.ClientAddr(), ca.Client(t))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		return c.ConnectionState().PeerCertificates[0].SerialNumber.String()
	}
	if got := shown(); got != server.Serial.String() {
		t.Errorf("the server shows %s, want %s", got, server.Serial)
	}
	renewed := ca.Issue(t, "server", nil)
	server.Replace(t, renewed)
	if got := shown(); got != renewed.Serial.String() {
		t.Errorf("the server shows %s after its certificate was renewed, want %s", got, renewed.Serial)
	}
}

func TestGeneratedCertificateIsKept(t *testing.T) {
	dir, socket := t.TempDir(), filepath.Join(t.TempDir(), "s")
	var first []byte
	for range 2 {
		n, err := startSecure(t, func(c *config.Config) {
			c.ClientAutoTLS, c.DataDir = true, dir
			c.ListenClientURLs = append([]url.URL{{Scheme: "unixs", Path: socket}}, anySecurePort...)
		})
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range n.listeners {
			c, err := tls.Dial(l.Addr().Network(), l.Addr().String(), &tls.Config{InsecureSkipVerify: true})
			if err != nil {
				t.Fatal(err)
			}
			shown := c.ConnectionState().PeerCertificates[0]
			if err := shown.VerifyHostname("127.0.0.1"); err != nil {
				t.Error(err)
			}
			if first == nil {
				first = shown.Raw
			} else if string(first) != string(shown.Raw) {
				t.Error("another certificate")
			}
			_ = c.Close()
		}
		closeTest(t, n)
	}
}

// TestUnusableFilesEndTheStart: the error names the flag and the file.
func TestUnusableFilesEndTheStart(t *testing.T) {
	ca := certificates.NewAuthority(t)
	a, b := ca.Issue(t, "a", nil), ca.Issue(t, "b", nil)
	secret := ca.Issue(t, "secret", nil)
	if err := os.Chmod(secret.Key, 0); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		what string
		info transport.TLSInfo
		want string
	}{
		{"no such file", transport.TLSInfo{CertFile: "/none.crt", KeyFile: a.Key}, "--cert-file: open /none.crt: no such file"},
		{"the key of another", transport.TLSInfo{CertFile: a.Cert, KeyFile: b.Key}, "private key does not match public key"},
		{"no permission", transport.TLSInfo{CertFile: secret.Cert, KeyFile: secret.Key}, "permission denied"},
		{"a key alone", transport.TLSInfo{KeyFile: a.Key}, "give --cert-file and --key-file together"},
		{"an authority that is none", transport.TLSInfo{CertFile: a.Cert, KeyFile: a.Key, TrustedCAFile: a.Key}, "--trusted-ca-file: " + a.Key + " holds a private key, but no certificate"},
		{"a list that is none", transport.TLSInfo{CertFile: a.Cert, KeyFile: a.Key, CRLFile: a.Cert}, "--client-crl-file: " + a.Cert + " holds a certificate, but no revocation list"},
	} {
		if c.what == "no permission" && os.Geteuid() == 0 {
			continue // root may read everything
		}
		n, err := startSecure(t, func(cfg *config.Config) { cfg.ClientTLS = c.info })
		if err == nil {
			closeTest(t, n)
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.what, err, c.want)
		}
	}
}

// As in etcd a server starts with a certificate that has expired, and says so.
func TestExpiredCertificateIsLogged(t *testing.T) {
	ca := certificates.NewAuthority(t)
	old := ca.Issue(t, "old", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	core, logs := observer.New(zap.ErrorLevel)
	cfg := Config{Logger: zap.New(core)}
	cfg.DataDir, cfg.ListenClientURLs = t.TempDir(), anySecurePort
	cfg.ClientTLS = transport.TLSInfo{CertFile: old.Cert, KeyFile: old.Key}
	n, err := Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer closeTest(t, n)
	told := logs.FilterField(zap.String("file", old.Cert)).All()
	if len(told) != 1 || !strings.Contains(told[0].ContextMap()["error"].(string), "has expired") {
		t.Errorf("logged: %v", logs.All())
	}
}

// TestNodesNeedTheRightCertificate covers etcd/TL6: who is refused on the peer port is in the
// log once, however often it tries.
func TestNodesNeedTheRightCertificate(t *testing.T) {
	ca := certificates.NewAuthority(t)
	own, good, revoked := ca.Issue(t, "node", nil), ca.Issue(t, "node", nil), ca.Issue(t, "node", nil)
	elsewhere := ca.Issue(t, "node", func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = nil, []net.IP{net.IPv4(192, 0, 2, 1)} })
	core, logs := observer.New(zap.WarnLevel)
	n := &process{Resources: NewResources(time.Second), log: zap.New(core), tasks: tasksOf(t), diskless: true}
	n.cfg.ListenPeerURLs = anySecurePort
	n.cfg.PeerTLS = transport.TLSInfo{
		CertFile: own.Cert, KeyFile: own.Key, TrustedCAFile: ca.File, ClientCertAuth: true, CRLFile: ca.Revoke(t, revoked), AllowedCNs: []string{"node"},
	}
	if err := n.listenForPeers(); err != nil {
		t.Fatal(err)
	}
	defer n.closeListeners()
	l := n.peerListeners[0]
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = c.Write([]byte("welcome")) // the client tells
			_ = c.Close()
		}
	}()
	for _, c := range []struct {
		what string
		as   *tls.Config
		want string // of the log
	}{
		{"a good certificate", ca.Client(t, good), ""},
		{"no certificate", ca.Client(t), "didn't provide a certificate"},
		{"another authority's", ca.Client(t, certificates.NewAuthority(t).Issue(t, "node", nil)), "unknown authority"},
		{"a client's", ca.Client(t, ca.Issue(t, "client", nil)), "client certificate authentication failed"},
		{"a revoked one", ca.Client(t, revoked), "revoked"},
		{"one for another address", ca.Client(t, elsewhere), "192.0.2.1"},
	} {
		for range 3 {
			raw, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			as := c.as.Clone()
			as.ServerName = "localhost"
			said, err := io.ReadAll(tls.Client(raw, as))
			if (string(said) == "welcome") != (c.want == "") {
				t.Errorf("%s: %q, %v", c.what, said, err)
			}
			_, _ = io.Copy(io.Discard, raw) // a refusal is logged before the connection ends
			_ = raw.Close()
		}
		told := logs.TakeAll()
		if c.want == "" && len(told) == 0 {
			continue
		}
		if len(told) != 1 || told[0].Message != "rejected connection on peer endpoint" || !strings.Contains(told[0].ContextMap()["error"].(string), c.want) {
			t.Errorf("%s: logged %v, want %q once", c.what, told, c.want)
		}
	}
}
