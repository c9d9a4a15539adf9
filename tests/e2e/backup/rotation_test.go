package backup

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// initialized is three members that run in the directory of `hawser init`, so a file arrives when it is written.
type initialized struct {
	t           *testing.T
	binary, dir string
	endpoints   []string
	members     []*child.Process
}

// startInitialized returns a cluster that has a user "app" with a certificate and the role root.
func startInitialized(t *testing.T) *initialized {
	c := &initialized{t: t, binary: compat.HawserBinary(t), dir: testcluster.Dir(t)}
	args := []string{"init", c.dir, "--set", "auto-compaction-retention="}
	for i := range 3 {
		address := ports.Consecutive(t, 3)
		args, c.endpoints = append(args, fmt.Sprintf("n%d=%s", i, address)), append(c.endpoints, "https://"+address)
	}
	run(t, c.binary, args...)
	run(t, c.binary, "cert", "issue", "app", "--dir", c.dir)
	for i := range 3 {
		c.members = append(c.members, c.serve("--config-file", filepath.Join(c.dir, fmt.Sprint("n", i), "hawser.yaml")))
	}
	// The first answer of each member already demands a login.
	for _, endpoint := range c.endpoints {
		stranger := c.dial("app", endpoint)
		if _, err := stranger.Put(t.Context(), "k", "v"); err != rpctypes.ErrPermissionDenied {
			t.Fatalf("%s answered a certificate without a user with %v", endpoint, err)
		}
		_ = stranger.Close()
	}
	root := c.dial("root", c.endpoints...)
	defer root.Close()
	must(root.UserAddWithOptions(t.Context(), "app", "", &clientv3.UserAddOptions{NoPassword: true}))(t)
	must(root.UserGrantRole(t.Context(), "app", "root"))(t)
	for _, endpoint := range c.endpoints {
		app := c.dial("app", endpoint)
		must(app.Get(t.Context(), "k"))(t)
		_ = app.Close()
	}
	return c
}

// serve runs a server until the test ends.
func (c *initialized) serve(args ...string) *child.Process {
	cmd, log := exec.Command(c.binary, args...), new(child.Log)
	cmd.Env, cmd.Stderr = child.Environ(), log
	process := must(child.Supervise(cmd))(c.t)
	c.t.Cleanup(func() {
		if process.Kill(); c.t.Failed() {
			c.t.Logf("the log of %s ends with:\n%s", args, log.Tail(3000))
		}
	})
	return process
}

func (c *initialized) file(name string) string { return filepath.Join(c.dir, "operator", name) }

func (c *initialized) tls(user string) *tls.Config {
	return must(transport.TLSInfo{TrustedCAFile: c.file("ca.crt"), CertFile: c.file(user + ".crt"), KeyFile: c.file(user + ".key")}.ClientConfig())(c.t)
}

func (c *initialized) dial(user string, endpoints ...string) *clientv3.Client {
	client := must(clientv3.New(clientv3.Config{
		Endpoints: endpoints, TLS: c.tls(user), Logger: zap.NewNop(), DialTimeout: hangLimit,
		DialOptions: deadline.DialOptions(c.t, grpc.WithDefaultCallOptions(grpc.WaitForReady(true))),
	}))(c.t)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// cert runs `hawser cert`, and returns its output and whether it has succeeded.
func (c *initialized) cert(args ...string) (string, bool) {
	cmd := exec.CommandContext(c.t.Context(), c.binary, append([]string{"cert"}, args...)...)
	cmd.Env = []string{"HAWSER_DIR=" + c.dir, "ETCDCTL_ENDPOINTS=" + strings.Join(c.endpoints, ","), "ETCDCTL_DIAL_TIMEOUT=30s", "ETCDCTL_COMMAND_TIMEOUT=30s",
		"ETCDCTL_CACERT=" + c.file("ca.crt"), "ETCDCTL_CERT=" + c.file("root.crt"), "ETCDCTL_KEY=" + c.file("root.key")}
	out, err := cmd.CombinedOutput()
	return string(out), err == nil
}

func (c *initialized) await(args ...string) {
	c.t.Helper()
	var out string
	testcluster.Wait(c.t, func() string { return fmt.Sprint(args, out) }, func() (ok bool) {
		out, ok = c.cert(args...)
		return ok
	})
}

// rotate replaces both CAs as the guide does. restartClients gives the user "app" new connections with the current files,
// and progress waits for some of its writes.
func (c *initialized) rotate(restartClients, progress func()) {
	t := c.t
	before := map[string][]byte{}
	for _, path := range must(filepath.Glob(filepath.Join(c.dir, "*", "*.[ck][re][ty]")))(t) {
		before[path] = must(os.ReadFile(path))(t)
	}
	oldApp := must(textfile.KeyPair(c.file("app.crt"), c.file("app.key")))(t)
	oldPeer := must(textfile.KeyPair(filepath.Join(c.dir, "n0", "peer.crt"), filepath.Join(c.dir, "n0", "peer.key")))(t)

	progress()
	c.await("rotate", "trust")
	restartClients()
	progress()
	c.await("rotate", "reissue")
	c.await("check")
	progress()
	if out, ok := c.cert("rotate", "retire"); ok || !strings.Contains(out, "CN=app") {
		t.Fatalf("the last step must refuse while a client has its old certificate, but says:\n%s", out)
	}
	restartClients()
	c.await("rotate", "retire")
	c.await("check")
	progress()

	if len(before) != 3*6+8 {
		t.Errorf("%d certificates and keys", len(before))
	}
	for path, old := range before {
		if strings.Contains(string(must(os.ReadFile(path))(t)), string(old)) {
			t.Errorf("%s was not replaced", path)
		}
	}
	for i, endpoint := range c.endpoints {
		if !c.members[i].Running() {
			t.Errorf("n%d has ended", i)
		}
		address := netip.MustParseAddrPort(strings.TrimPrefix(endpoint, "https://"))
		for port, shown := range []*tls.Certificate{oldApp, oldPeer} {
			conn := must(tls.Dial("tcp", netip.AddrPortFrom(address.Addr(), address.Port()+uint16(port)).String(), &tls.Config{
				RootCAs:              textfile.CertPool(must(textfile.Certificates(c.file([]string{"ca.crt", "peer-ca.crt"}[port])))(t)),
				GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return shown, nil }, NextProtos: []string{"h2"},
			}))(t)
			check(t, conn.SetDeadline(time.Now().Add(hangLimit)))
			if _, err := io.ReadFull(conn, make([]byte, 1)); err == nil || !strings.Contains(err.Error(), "unknown certificate authority") {
				t.Errorf("%s answered a certificate of the old CA with %v", conn.RemoteAddr(), err)
			}
			_ = conn.Close()
		}
	}
}

func TestClusterOutlivesItsCAs(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs three servers")
	}
	t.Parallel()
	c := startInitialized(t)
	var inUse sync.RWMutex
	client := c.dial("app", c.endpoints...)
	var written atomic.Int64
	var stop atomic.Bool
	var writers sync.WaitGroup
	defer func() { stop.Store(true); writers.Wait() }()
	for i := range 3 {
		writers.Go(func() {
			for pace := time.Tick(20 * time.Millisecond); !stop.Load(); <-pace {
				inUse.RLock()
				_, err := client.Put(t.Context(), fmt.Sprint("key", i), "v")
				inUse.RUnlock()
				if err != nil {
					t.Errorf("after %d writes: %v", written.Load(), err)
				}
				written.Add(1)
			}
		})
	}
	c.rotate(func() {
		next := c.dial("app", c.endpoints...)
		inUse.Lock()
		defer inUse.Unlock()
		_ = client.Close()
		client = next
	}, func() {
		want := written.Load() + 100
		testcluster.Wait(t, func() string { return "writes" }, func() bool { return written.Load() >= want })
	})
}

func TestKubernetesOutlivesItsCAs(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-rotation`")
	}
	c := startInitialized(t)
	pair := []*apiServer{newAPIServer(t, binary), newAPIServer(t, binary)}
	for _, s := range pair {
		s.flags = []string{"--etcd-cafile", c.file("ca.crt"), "--etcd-certfile", c.file("app.crt"), "--etcd-keyfile", c.file("app.key")}
		s.start(c.endpoints...)
	}
	pair[0].call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "moved"}}`)
	first := pair[0].call(http.StatusOK, http.MethodGet, kubeConfigMaps, "").Metadata.ResourceVersion

	load := &kubeLoad{t: t, serving: pair}
	ctx, cancel := context.WithCancel(t.Context())
	var writers, watcher sync.WaitGroup
	var stop atomic.Bool
	defer func() { stop.Store(true); cancel(); writers.Wait(); watcher.Wait() }()
	watcher.Go(func() { load.watch(ctx, first) })
	for i := range 4 {
		writers.Go(func() { load.write(fmt.Sprint("writer", i), &stop) })
	}
	c.rotate(func() {
		for i, s := range pair {
			load.use(pair[1-i])
			s.stop()
			s.start(c.endpoints...)
			load.use(pair...)
		}
	}, func() { load.await(100) })
	load.await(400) // At the writers' pace, this outlasts any connection of the old CAs.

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
