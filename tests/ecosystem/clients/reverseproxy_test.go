//go:build linux

package clients

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/gorilla/websocket"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// traefikRoutes takes the URL of the server, its authority, and the certificate and key to show it.
const traefikRoutes = `http:
  routers:
    all: {rule: 'PathPrefix("/")', service: store}
  services:
    store:
      loadBalancer:
        serversTransport: store
        servers: [{url: %q}]
        healthCheck: {path: /health, interval: 1s, timeout: 30s}
  serversTransports:
    store:
      rootCAs: [%q]
      certificates: [{certFile: %q, keyFile: %q}]
`

// haproxyConfig takes its own address, and the server's with its options. All clients share the connections to the server.
const haproxyConfig = `global
	maxconn 200
	nbthread 1
defaults
	mode http
	timeout connect 30s
	timeout client 2m
	timeout server 2m
listen store
	bind %s
	http-reuse always
	option httpchk GET /health
	timeout check 30s
	server one %s check inter 1s %s
`

// backend is a server, and the files with which a reverse proxy reaches it.
type backend struct {
	server *processes.Member
	secure bool
	ca     string
	// shown has the common name root.
	shown certificates.Pair
}

// startBackend starts a member, and puts `hawser proxy` in front of it if asked.
func startBackend(t *testing.T, secure, standalone bool) backend {
	ca := certificates.NewAuthority(t)
	b := backend{secure: secure, ca: ca.File, shown: ca.Issue(t, "root", nil)}
	options := processes.Options{Binary: binary(t, "HAWSER_BINARY"), Dir: t.TempDir(), Members: 1}
	var flags []string
	if secure {
		own := ca.Issue(t, "server", nil)
		flags = []string{"--cert-file", own.Cert, "--key-file", own.Key, "--client-cert-auth", "--trusted-ca-file", ca.File}
		options.ClientTLS = ca.Client(t, b.shown)
	}
	options.Flags = flags
	if standalone {
		options.Flags = append(slices.Clip(flags), "--accept-proxies")
	}
	cluster := processes.Run(t, options)
	b.server = cluster.Members[0]
	if standalone {
		var err error
		b.server, err = cluster.StartProxy(t.Context(), flags...)
		check(t, err)
	}
	return b
}

func TestBehindTraefik(t *testing.T) {
	traefik := binary(t, "HAWSER_TRAEFIK")
	for _, c := range []struct {
		scheme     string
		standalone bool
	}{{"https", false}, {"https", true}, {"h2c", false}} {
		t.Run(fmt.Sprintf("%s,standalone=%t", c.scheme, c.standalone), func(t *testing.T) {
			b := startBackend(t, c.scheme == "https", c.standalone)
			front := ports.Loopback(t)
			start(t, traefik, "routes.yml", fmt.Sprintf(traefikRoutes, c.scheme+"://"+b.server.Client, b.ca, b.shown.Cert, b.shown.Key),
				"--global.checknewversion=false", "--global.sendanonymoususage=false", "--entrypoints.store.address="+front, "--providers.file.filename=routes.yml")
			b.checkThrough(t, front, b.secure) // Traefik opens no WebSocket to an h2c URL.
		})
	}
}

func TestBehindHAProxy(t *testing.T) {
	haproxy := binary(t, "HAWSER_HAPROXY")
	for _, c := range []struct {
		// alpn is empty for h2c.
		alpn       string
		standalone bool
	}{{"h2,http/1.1", false}, {"http/1.1,h2", false}, {"h2", false}, {"h2", true}, {"", false}} {
		t.Run(fmt.Sprintf("alpn=%s,standalone=%t", c.alpn, c.standalone), func(t *testing.T) {
			b := startBackend(t, c.alpn != "", c.standalone)
			options := "proto h2 check-proto h2"
			if b.secure {
				cert, err := os.ReadFile(b.shown.Cert)
				check(t, err)
				key, err := os.ReadFile(b.shown.Key)
				check(t, err)
				both := filepath.Join(t.TempDir(), "shown.pem")
				check(t, os.WriteFile(both, append(cert, key...), 0o600))
				options = fmt.Sprintf("ssl ca-file %q crt %q alpn %s check-alpn %[3]s", b.ca, both, c.alpn)
			}
			webSockets := strings.Contains(c.alpn, "http/1.1")
			if webSockets {
				options += " ws h1" // HAProxy would reuse a connection of HTTP/2, and fail with etcd too.
			}
			front := ports.Loopback(t)
			start(t, haproxy, "haproxy.cfg", fmt.Sprintf(haproxyConfig, front, b.server.Client, options), "-db", "-f", "haproxy.cfg")
			b.checkThrough(t, front, webSockets)
		})
	}
}

// checkThrough uses the server through a reverse proxy, which may be able to open a WebSocket to it.
func (b backend) checkThrough(t *testing.T, front string, webSockets bool) {
	ctx := deadline.Context(t)
	store, err := clientv3.New(clientv3.Config{Endpoints: []string{front}, Logger: zap.NewNop()})
	check(t, err)
	defer store.Close()
	healthy := func() error { return wantText(ctx, http.MethodGet, "http://"+front+"/health", "", `"health":"true"`) }
	eventually(t, healthy)
	first, err := store.Put(ctx, "first", "")
	check(t, err)

	const writers, puts = 4, 6
	watchAll := fmt.Sprintf(`{"create_request":{"key":"aw==","range_end":"bA==","start_revision":%d}}`, first.Header.Revision)
	overGRPC := store.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithRev(first.Header.Revision))
	stream, err := request(ctx, http.MethodPost, "http://"+front+"/v3/watch", watchAll)
	check(t, err)
	defer stream.Body.Close()
	// HAProxy stops reading a shared connection while one of its clients does not read.
	var all sync.WaitGroup
	lines := bufio.NewReader(stream.Body)
	all.Go(func() { countEvents(t, writers*puts, func() ([]byte, error) { return lines.ReadBytes('\n') }) })
	for writer := range writers {
		all.Go(func() {
			for i := range puts {
				key, value := fmt.Sprint("k", writer, i), strings.Repeat("v", 1<<(4*i))
				var err error
				if writer%2 == 0 {
					_, err = store.Put(ctx, key, value)
				} else {
					err = wantText(ctx, http.MethodPost, "http://"+front+"/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, encode(key), encode(value)), "revision")
				}
				if err := errors.Join(err, healthy()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	for events := 0; events < writers*puts; {
		r := <-overGRPC
		check(t, errors.Join(r.Err(), ctx.Err()))
		events += len(r.Events)
	}
	if webSockets {
		socket, _, err := new(websocket.Dialer).DialContext(ctx, "ws://"+front+"/v3/watch", nil)
		check(t, err)
		defer context.AfterFunc(ctx, func() { socket.Close() })()
		check(t, socket.WriteMessage(websocket.TextMessage, []byte(watchAll)))
		countEvents(t, writers*puts, func() ([]byte, error) {
			_, message, err := socket.ReadMessage()
			return message, err
		})
		check(t, socket.Close())
	}
	if list, err := store.Get(ctx, "k", clientv3.WithPrefix()); err != nil || len(list.Kvs) != writers*puts {
		t.Fatalf("the list over gRPC: %v", err)
	}
	check(t, wantText(ctx, http.MethodPost, "http://"+front+"/v3/kv/range", `{"key":"aw==","range_end":"bA=="}`, fmt.Sprintf(`"%d"}`, writers*puts)))

	checkUploadsBesideLargeGets(t, store, front)

	// A stop ends the gateway's watch with an error that says why.
	check(t, b.server.Terminate(ctx))
	if last, err := io.ReadAll(lines); !strings.Contains(string(last), `"error"`) {
		t.Errorf("the gateway's watch ended with %.200q, %v", last, err)
	}
	check(t, b.server.Start())
	eventually(t, func() error {
		_, err := store.Put(ctx, "k", "again")
		return err
	})
	eventually(t, healthy)
	if b.secure {
		checkIsRoot(t, store)
	}
}

// checkUploadsBesideLargeGets makes puts of several flow-control windows, while responses fill the other direction.
func checkUploadsBesideLargeGets(t *testing.T, store *clientv3.Client, front string) {
	ctx, value := deadline.Context(t), strings.Repeat("v", 150_000)
	var all sync.WaitGroup
	for _, call := range []func() error{
		func() error { _, err := store.Put(ctx, "upload", value); return err },
		func() error { _, err := store.Get(ctx, "k", clientv3.WithPrefix()); return err },
		func() error {
			return wantText(ctx, http.MethodPost, "http://"+front+"/v3/kv/put", fmt.Sprintf(`{"key":"dQ==","value":%q}`, encode(value)), "revision")
		},
		func() error {
			return wantText(ctx, http.MethodPost, "http://"+front+"/v3/kv/range", `{"key":"aw==","range_end":"bA=="}`, "count")
		},
	} {
		for range 3 {
			all.Go(func() {
				for range 4 {
					if err := call(); err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
	all.Wait()
}

// checkIsRoot turns authentication on, after which only a certificate can say who calls.
func checkIsRoot(t *testing.T, store *clientv3.Client) {
	ctx := deadline.Context(t)
	_, err := store.UserAddWithOptions(ctx, "root", "", &clientv3.UserAddOptions{NoPassword: true})
	check(t, err)
	_, err = store.UserGrantRole(ctx, "root", "root")
	check(t, err)
	_, err = store.AuthEnable(ctx)
	check(t, err)
	_, err = store.RoleAdd(ctx, "another")
	check(t, err)
}

// countEvents reads messages of the gateway until they have had some events.
func countEvents(t *testing.T, events int, next func() ([]byte, error)) {
	t.Helper()
	for events > 0 {
		message, err := next()
		if err != nil {
			t.Errorf("with %d events to come: %v", events, err)
			return
		}
		events -= strings.Count(string(message), `"kv":`)
	}
}

func encode(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func request(ctx context.Context, method, url, body string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	return http.DefaultClient.Do(r)
}

func wantText(ctx context.Context, method, url, body, want string) error {
	resp, err := request(ctx, method, url, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err == nil && !strings.Contains(string(got), want) {
		return fmt.Errorf("%s: %s %.200s", url, resp.Status, got)
	}
	return err
}
