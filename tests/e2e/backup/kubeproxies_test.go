package backup

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// initializedProxy is a proxy of `hawser init`.
type initializedProxy struct {
	c             *initialized
	name, address string
	process       *child.Process
}

func (c *initialized) addProxy(name string) *initializedProxy {
	p := &initializedProxy{c: c, name: name, address: ports.Consecutive(c.t, 3)}
	run(c.t, c.binary, "init", c.dir, "--proxy", name+"="+p.address)
	p.start()
	return p
}

func (p *initializedProxy) url() string { return "https://" + p.address }

// start returns when the proxy serves.
func (p *initializedProxy) start() {
	c := p.c
	p.process = c.serve("proxy", "--config-file", filepath.Join(c.dir, p.name, "proxy.yaml"))
	client := c.dial("app", p.url())
	defer client.Close()
	must(client.Get(c.t.Context(), "k"))(c.t)
}

// publicKey returns that of the certificate which the proxy shows to clients.
func (p *initializedProxy) publicKey() string {
	conn := must(tls.Dial("tcp", p.address, p.c.tls("app")))(p.c.t)
	defer conn.Close()
	return string(conn.ConnectionState().PeerCertificates[0].RawSubjectPublicKeyInfo)
}

func TestKubernetesOutlivesItsProxies(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-proxies`")
	}
	c := startInitialized(t)
	proxies := []*initializedProxy{c.addProxy("p1"), c.addProxy("p2")}
	s := newAPIServer(t, binary)
	s.flags = []string{"--etcd-cafile", c.file("ca.crt"), "--etcd-certfile", c.file("app.crt"), "--etcd-keyfile", c.file("app.key")}
	s.start(proxies[0].url(), proxies[1].url())
	s.call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "moved"}}`)
	first := s.call(http.StatusOK, http.MethodGet, kubeConfigMaps, "").Metadata.ResourceVersion

	load := &kubeLoad{t: t, serving: []*apiServer{s}}
	ctx, cancel := context.WithCancel(t.Context())
	var writers, watcher sync.WaitGroup
	var stop atomic.Bool
	defer func() { stop.Store(true); cancel(); writers.Wait(); watcher.Wait() }()
	watcher.Go(func() { load.watch(ctx, first) })
	for i := range 4 {
		writers.Go(func() { load.write(fmt.Sprint("writer", i), &stop) })
	}
	progress := func(step string) {
		slowest, watches := load.await(200)
		t.Logf("%s: the slowest request took %v, and %d watches began", step, slowest, watches)
	}
	restartInTurn := func() {
		for _, p := range proxies {
			check(t, p.process.Terminate(deadline.Context(t)))
			progress(p.name + " has stopped")
			p.start()
			progress(p.name + " is back")
		}
	}
	progress("the start")
	restartInTurn()

	for _, p := range proxies {
		old := p.publicKey()
		c.await("renew", p.name, "--new-key")
		c.await("check")
		if p.publicKey() == old {
			t.Errorf("%s still has its old key", p.name)
		}
		progress(p.name + " has new certificates")
	}
	restartInTurn() // Only new connections use them.

	stop.Store(true)
	writers.Wait()
	load.await(0)
	cancel()
	watcher.Wait()
	if !slices.Equal(slices.Sorted(slices.Values(load.watched)), slices.Sorted(slices.Values(load.written))) {
		t.Errorf("the watch saw %v\nof the writes %v", load.watched, load.written)
	}
	t.Logf("%d requests succeeded, and %d updates were each watched once", load.requests, len(load.written))
}
