package peernet

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"sync/atomic"
	"syscall"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"golang.org/x/net/http/httpproxy"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/hawser-kv/hawser/tests/support/certificates"
)

// hosts stands in for DNS and the network: it connects names to loopback addresses, and drops the
// packets for all others.
type hosts struct {
	table   atomic.Pointer[map[string]string]
	dropped atomic.Int64
}

func newHosts(table map[string]string) *hosts {
	h := &hosts{}
	h.table.Store(&table)
	return h
}

func (h *hosts) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if target, ok := (*h.table.Load())[address]; ok {
		return new(net.Dialer).DialContext(ctx, network, target)
	}
	h.dropped.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestHangingDialFindsANewAddress(t *testing.T) {
	c, h := newCluster(t, false, nil), newHosts(nil)
	n := newNetwork(t, Config{NodeID: 1, Dial: h.dial})
	setPeers(t, n, map[uint64][]string{2: {"http://peer.test:2380"}})
	go func() {
		until(t, "attempts at the old address", func() bool { return h.dropped.Load() >= 3 })
		h.table.Store(&map[string]string{"peer.test:2380": c.nodes[2].listener.Addr().String()})
	}()
	mustEcho(t, dial(t, n, 2))
}

func TestEveryURLIsTriedWithItsOwnScheme(t *testing.T) {
	secure, plain := newCluster(t, true, nil), newCluster(t, false, nil)
	h := newHosts(map[string]string{
		"localhost:1": secure.nodes[2].listener.Addr().String(), "other.test:1": secure.nodes[2].listener.Addr().String(),
		"plain.test:1": plain.nodes[3].listener.Addr().String(),
	})
	n := newNetwork(t, Config{NodeID: 1, Dial: h.dial, TLS: secure.nodes[1].cfg.TLS})
	setPeers(t, n, map[uint64][]string{
		2: {"https://silent.test:1", "https://other.test:1", "https://localhost:1"},
		3: {"https://plain.test:1", "http://plain.test:1"},
		4: {"https://other.test:1"},
	})
	mustEcho(t, dial(t, n, 2))
	mustEcho(t, dial(t, n, 3))
	if _, err := n.Dial(t.Context(), 4); !errors.As(err, &x509.HostnameError{}) {
		t.Errorf("a certificate for another name: %v", err)
	}
}

func TestProxyIsChosenByTheSchemeOfThePeerURL(t *testing.T) {
	for _, tc := range []struct {
		name            string
		secure          bool
		env             httpproxy.Config
		denies, proxied bool
	}{
		{name: "HTTPS_PROXY, http", env: httpproxy.Config{HTTPSProxy: "u:p@proxy.test:1"}},
		{name: "HTTPS_PROXY, https", secure: true, env: httpproxy.Config{HTTPSProxy: "u:p@proxy.test:1"}, proxied: true},
		{name: "HTTP_PROXY, http", env: httpproxy.Config{HTTPProxy: "u:p@proxy.test:1"}, proxied: true},
		{name: "HTTP_PROXY, https", secure: true, env: httpproxy.Config{HTTPProxy: "u:p@proxy.test:1"}},
		{name: "NO_PROXY", secure: true, env: httpproxy.Config{HTTPSProxy: "u:p@proxy.test:1", NoProxy: ".test"}},
		{name: "CONNECT denied, http", env: httpproxy.Config{HTTPProxy: "u:p@proxy.test:1"}, denies: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t, tc.secure, nil)
			target := c.nodes[2].listener.Addr().String()
			proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if tc.denies || r.Method != http.MethodConnect || r.Host != "peer.test:1" || r.Header.Get("Proxy-Authorization") != "Basic dTpw" {
					w.WriteHeader(http.StatusForbidden)
					return
				}
				onward, err := net.Dial("tcp", target)
				if err != nil {
					return
				}
				defer onward.Close()
				conn, _, _ := http.NewResponseController(w).Hijack()
				defer conn.Close()
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\n\r\n")
				go io.Copy(conn, onward)
				_, _ = io.Copy(onward, conn)
			}))
			defer proxy.Close()
			// Only the expected way leads to the peer.
			table := map[string]string{}
			if tc.proxied || tc.denies {
				table["proxy.test:1"] = proxy.Listener.Addr().String()
			}
			if !tc.proxied {
				table["peer.test:1"] = target
			}
			h := newHosts(table)
			asClient := c.nodes[1].cfg.TLS.(certificates.Fixed).AsClient.Clone()
			asClient.ServerName = "localhost"
			n := newNetwork(t, Config{
				NodeID: 1, Dial: h.dial,
				Proxy: func(r *http.Request) (*url.URL, error) { return tc.env.ProxyFunc()(r.URL) },
				TLS:   certificates.Fixed{AsClient: asClient},
			})
			setPeers(t, n, map[uint64][]string{2: {map[bool]string{false: "http", true: "https"}[tc.secure] + "://peer.test:1"}})
			mustEcho(t, dial(t, n, 2))
			if !tc.proxied && h.dropped.Load() > 0 {
				t.Error("the proxy was dialled")
			}
		})
	}
}

// Older releases serve and dial plain gRPC.
func TestPlainGRPCWorksInBothDirections(t *testing.T) {
	serve := func(l net.Listener) {
		server := grpc.NewServer()
		grpc_health_v1.RegisterHealthServer(server, health.NewServer())
		go server.Serve(l)
		t.Cleanup(server.Stop)
	}
	n, old, current := newNetwork(t, Config{NodeID: 1}), listen(t), listen(t)
	serve(old)
	serve(n.Listen(current))
	setPeers(t, n, map[uint64][]string{2: {"http://" + old.Addr().String()}})
	for name, dialer := range map[string]func(context.Context, string) (net.Conn, error){
		"to an older node":   func(ctx context.Context, _ string) (net.Conn, error) { return n.Dial(ctx, 2) },
		"from an older node": func(context.Context, string) (net.Conn, error) { return net.Dial("tcp", current.Addr().String()) },
	} {
		conn, err := grpc.NewClient("passthrough:///peer", grpc.WithContextDialer(dialer), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		_ = conn.Close()
	}
}

// exhaustedListener fails as a process without free file descriptors does.
type exhaustedListener struct {
	net.Listener
	failures int
}

func (l *exhaustedListener) Accept() (net.Conn, error) {
	if l.failures > 0 {
		l.failures--
		return nil, &net.OpError{Op: "accept", Err: syscall.EMFILE}
	}
	return l.Listener.Accept()
}

func TestListenerSurvivesAndLogsFailedAccepts(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	client, server, l := newNetwork(t, Config{NodeID: 1}), newNetwork(t, Config{NodeID: 2, Logger: zap.New(core)}), listen(t)
	go echo(server.Listen(&exhaustedListener{l, 3}))
	setPeers(t, client, map[uint64][]string{2: {"http://" + l.Addr().String()}})
	mustEcho(t, dial(t, client, 2))
	if logs.FilterMessageSnippet("cannot accept").Len() != 1 {
		t.Errorf("logged %v", logs.All())
	}
}

// fakeDNS knows that 10.0.0.1 is node.a.peers.test, and that alias.test points there.
type fakeDNS struct{}

func (fakeDNS) LookupAddr(_ context.Context, address string) ([]string, error) {
	if address == "10.0.0.1" {
		return []string{"node.a.peers.test."}, nil
	}
	return nil, errors.New("no such address")
}

func (fakeDNS) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	if host == "alias.test" {
		return []netip.Addr{netip.MustParseAddr("10.0.0.1")}, nil
	}
	return nil, errors.New("no such host")
}

func TestCertificateMustListTheCaller(t *testing.T) {
	caller, other := net.IPv4(10, 0, 0, 1), net.IPv4(10, 0, 0, 2)
	for _, tc := range []struct {
		ips   []net.IP
		names []string
		ok    bool
	}{
		{ok: true},
		{ips: []net.IP{other, caller}, ok: true},
		{ips: []net.IP{other}},
		{ips: []net.IP{other}, names: []string{"unknown.test", "alias.test"}, ok: true},
		{names: []string{"node.a.peers.test"}, ok: true},
		{names: []string{"*.peers.test"}, ok: true},
		{names: []string{"*.eers.test", "peers.test"}},
	} {
		err := CheckCaller(t.Context(), fakeDNS{}, &x509.Certificate{IPAddresses: tc.ips, DNSNames: tc.names}, caller)
		if (err == nil) != tc.ok {
			t.Errorf("%v %v: %v", tc.ips, tc.names, err)
		}
	}
}
