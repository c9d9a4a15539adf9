package embed_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/embed/embedtest"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// offering connects with an ALPN list, and returns the connection and what was negotiated. It speaks HTTP/2 if that
// was negotiated or is forced.
func offering(t *testing.T, address string, as *tls.Config, alpn []string, force bool) (*http.ClientConn, string) {
	t.Helper()
	as.NextProtos = alpn
	conn, err := tls.Dial("tcp", address, as)
	if err != nil {
		t.Fatal(err)
	}
	negotiated := conn.ConnectionState().NegotiatedProtocol
	web := &http.Transport{
		Protocols:   new(http.Protocols),
		DialContext: func(context.Context, string, string) (net.Conn, error) { return struct{ net.Conn }{conn}, nil },
	}
	web.Protocols.SetUnencryptedHTTP2(force || negotiated == "h2")
	web.Protocols.SetHTTP1(!web.Protocols.UnencryptedHTTP2())
	client, err := web.NewClientConn(t.Context(), "http", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client, negotiated
}

// answerOf returns the body of a response, followed by its gRPC status.
func answerOf(t *testing.T, c *http.ClientConn, method, path, contentType string, body []byte) string {
	t.Helper()
	r, err := http.NewRequestWithContext(deadline.Context(t), method, "http://localhost"+path, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", contentType)
	resp, err := c.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text) + " status=" + resp.Header.Get("Grpc-Status") + resp.Trailer.Get("Grpc-Status")
}

func TestATLSPortServesEveryOfferOfProtocols(t *testing.T) {
	ca := certificates.NewAuthority(t)
	own := ca.Issue(t, "server", nil)
	address := ports.Loopback(t)
	store := embedtest.Start(t, func(c *embed.Config) {
		c.ListenClientUrls = []url.URL{{Scheme: "https", Host: address}}
		c.AdvertiseClientUrls = c.ListenClientUrls
		c.ClientTLSInfo = transport.TLSInfo{CertFile: own.Cert, KeyFile: own.Key, TrustedCAFile: ca.File, ClientCertAuth: true}
	}).Client()
	ctx := deadline.Context(t)
	_, err := store.UserAddWithOptions(ctx, "root", "", &clientv3.UserAddOptions{NoPassword: true})
	if err == nil {
		_, err = store.UserGrantRole(ctx, "root", "root")
	}
	if err == nil {
		_, err = store.AuthEnable(ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
	// Status 9 is "user name not found". A call without any user gets 3.
	for user, status := range map[string]string{"root": "status=0", "stranger": "status=9"} {
		shown := ca.Issue(t, user, nil)
		for _, offer := range []struct {
			alpn  []string
			force bool
			want  string
		}{
			{[]string{"h2"}, false, "h2"}, {[]string{"h2", "http/1.1"}, false, "h2"}, {[]string{"http/1.1", "h2"}, false, "h2"},
			{[]string{"http/1.1"}, false, "http/1.1"}, {[]string{"http/1.1"}, true, "http/1.1"}, {nil, false, ""}, {nil, true, ""},
		} {
			c, negotiated := offering(t, address, ca.Client(t, shown), offer.alpn, offer.force)
			if negotiated != offer.want {
				t.Errorf("%v: negotiated %q", offer, negotiated)
			}
			want := func(method, path, contentType string, body []byte, text string) {
				t.Helper()
				if got := answerOf(t, c, method, path, contentType, body); !strings.Contains(got, text) {
					t.Errorf("%v as %s: %s is %q, want %q", offer, user, path, got, text)
				}
			}
			for range 2 {
				if offer.force || negotiated == "h2" {
					emptyMessage := make([]byte, 5)
					want(http.MethodPost, pb.Auth_UserList_FullMethodName, "application/grpc", emptyMessage, status)
				}
				want(http.MethodGet, "/health", "", nil, `"health":"true"`)
				want(http.MethodPost, "/v3/kv/range", "application/json", nil, "CommonName of client")
			}
		}
	}
}

// reverseProxy returns the URL of a proxy that speaks HTTP/2 on both sides.
func reverseProxy(t *testing.T, backend url.URL, secure *tls.Config) string {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	proxy := httputil.NewSingleHostReverseProxy(&backend)
	proxy.Transport = &http.Transport{TLSClientConfig: secure, Protocols: protocols}
	front := httptest.NewUnstartedServer(proxy)
	front.Config.Protocols = protocols
	front.Start()
	t.Cleanup(front.Close)
	return front.URL
}

// Watchers of the same keys may be sent the same buffers, whichever server has their connection.
func TestLargeAndManyEventsArriveDirectlyAndThroughAReverseProxy(t *testing.T) {
	backend := url.URL{Scheme: "http", Host: ports.Loopback(t)}
	embedtest.Start(t, func(c *embed.Config) {
		c.ListenClientUrls, c.AdvertiseClientUrls = []url.URL{backend}, []url.URL{backend}
	})
	ctx := deadline.Context(t)
	var clients []*clientv3.Client
	var watches []clientv3.WatchChan
	for _, endpoint := range []string{backend.String(), reverseProxy(t, backend, nil)} {
		clients = append(clients, connect(t, clientv3.Config{Endpoints: []string{endpoint}}, ""))
	}
	watchFrom := func(revision int64) {
		for _, c := range clients {
			options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(revision), clientv3.WithCreatedNotify()}
			for _, options := range [][]clientv3.OpOption{options, append(options, clientv3.WithFragment())} {
				watches = append(watches, c.Watch(ctx, "k", options...))
				deadline.Receive(t, watches[len(watches)-1])
			}
		}
	}
	watchFrom(0)
	var keys, values []string
	for txn := range 54 {
		puts, size := 100, 100
		if txn >= 50 {
			puts, size = 1, 1<<20
		}
		var ops []clientv3.Op
		for range puts {
			key := fmt.Sprintf("k%05d", len(keys))
			keys, values = append(keys, key), append(values, strings.Repeat(key, size/len(key)))
			ops = append(ops, clientv3.OpPut(key, values[len(values)-1]))
		}
		must(clients[txn%2].Txn(ctx).Then(ops...).Commit())
	}
	must(clients[1].Delete(ctx, "k", clientv3.WithPrefix()))
	watchFrom(1)
	for i, watch := range watches {
		for n := 0; n < 2*len(keys); {
			r := deadline.Receive(t, watch)
			must(0, r.Err())
			for _, e := range r.Events {
				kv := e.Kv
				if n >= len(keys) {
					kv = e.PrevKv
				}
				if string(kv.GetKey()) != keys[n%len(keys)] || string(kv.GetValue()) != values[n%len(keys)] {
					t.Fatalf("watch %d, event %d: %.200v", i, n, e)
				}
				n++
			}
		}
	}
}

// The calls of a reverse proxy reach the services through net/http.
func TestAuthTenantsAndAuditApplyBehindAReverseProxy(t *testing.T) {
	ca, address, audit := certificates.NewAuthority(t), ports.Loopback(t), filepath.Join(t.TempDir(), "audit")
	own, backend := ca.Issue(t, "server", nil), url.URL{Scheme: "https", Host: address}
	s, ctx := embedtest.Start(t, func(c *embed.Config) {
		c.ListenClientUrls, c.AdvertiseClientUrls = []url.URL{backend}, []url.URL{backend}
		c.ClientTLSInfo = transport.TLSInfo{CertFile: own.Cert, KeyFile: own.Key, TrustedCAFile: ca.File, ClientCertAuth: true}
		c.Flags = append(c.Flags, "--audit-log-path", audit)
	}), deadline.Context(t)
	c := s.Client()
	must(c.UserAdd(ctx, "root", "root"))
	must(c.UserAdd(ctx, "a", "a"))
	must(c.UserGrantRole(ctx, "root", "root"))
	must(c.AuthEnable(ctx))

	through := clientv3.Config{Endpoints: []string{reverseProxy(t, backend, ca.Client(t, ca.Issue(t, "a", nil)))}}
	root, byCertificate := connect(t, through, "root"), connect(t, through, "")
	if _, err := byCertificate.Put(ctx, "k", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("without a role: %v", err)
	}
	must(adminpb.NewTenantsClient(root.ActiveConnection()).CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "a", Prefix: []byte("/a/"), Users: []string{"a"}}))
	revision := must(byCertificate.Put(ctx, "proxied", "")).Header.Revision
	for client, key := range map[*clientv3.Client]string{root: "/a/proxied", byCertificate: "proxied"} {
		if r := deadline.Receive(t, client.Watch(ctx, key, clientv3.WithRev(revision))); len(r.Events) != 1 || string(r.Events[0].Kv.Key) != key {
			t.Errorf("the watch of %s: %v, %v", key, r.Events, r.Err())
		}
	}
	must(0, s.Close())
	text := string(must(os.ReadFile(audit)))
	if !slices.ContainsFunc(strings.Split(text, "\n"), func(record string) bool {
		return strings.Contains(record, "proxied") && strings.Contains(record, `"certificate":"a"`) && strings.Contains(record, `"remote":"127.`)
	}) {
		t.Errorf("audit log:\n%s", text)
	}
}
