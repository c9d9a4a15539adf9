package integration

import (
	"context"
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
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// probe sends an HTTP request to an address. The status is 0 if there is no answer.
func probe(t *testing.T, network, address, method, path, body string) (status int, answer string) {
	t.Helper()
	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}}
	req, err := http.NewRequestWithContext(t.Context(), method, "http://localhost"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// A node that starts without a quorum answers probes. It serves no client until it has
// joined, because it does not know yet that authentication is enabled.
func TestStartWithoutQuorum(t *testing.T) {
	sockets, err := os.MkdirTemp("", "hawser") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(sockets) })
	c := testcluster.StartCluster(t, 3, testcluster.Options{
		Configure: func(cfg *config.Config) {
			cfg.BcryptCost = 4
			cfg.ListenClientURLs = append(cfg.ListenClientURLs, url.URL{Scheme: "unix", Path: filepath.Join(sockets, cfg.Name)})
			cfg.ListenMetricsURLs = []url.URL{{Scheme: "unix", Path: filepath.Join(sockets, cfg.Name+"-metrics")}}
			cfg.ElectionTimeout = time.Second
		},
		TuneServer: func(cfg *proxy.Config) { cfg.ElectionTimeout, cfg.RequestTimeout = 50*time.Millisecond, 2*time.Second },
	})
	admin := c.Nodes[0].Client()
	if _, err := admin.UserAdd(t.Context(), "root", "secret"); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.UserGrantRole(t.Context(), "root", "root"); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.AuthEnable(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.Each((*testcluster.Node).Kill)

	started := make(chan error, 1)
	go func() { started <- c.Nodes[0].TryRestartUntil(t.Context()) }()
	clients, metrics := filepath.Join(sockets, "n1"), filepath.Join(sockets, "n1-metrics")
	testcluster.Wait(t, func() string { return "the metrics socket" }, func() bool {
		_, err := os.Stat(metrics)
		return err == nil
	})
	for _, address := range []string{clients, metrics} {
		for path, want := range map[string]int{
			"/livez": 200, "/health?serializable=true": 200, "/metrics": 200, "/health": 503, "/readyz": 503,
		} {
			if got, body := probe(t, "unix", address, "GET", path, ""); got != want {
				t.Fatalf("%s on %s: %d %s, want %d", path, address, got, body, want)
			}
		}
	}
	if got, body := probe(t, "unix", clients, "POST", "/v3/maintenance/status", "{}"); got != 503 {
		t.Errorf("the gateway answers %d %s before the node has joined, want 503", got, body)
	}
	conn, err := grpc.NewClient("unix:"+clients, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	answered := make(chan error, 1)
	go func() {
		_, err := pb.NewMaintenanceClient(conn).Status(t.Context(), &pb.StatusRequest{}, grpc.WaitForReady(true))
		answered <- err
	}()
	probe(t, "unix", clients, "GET", "/readyz", "") // gives the call time to arrive
	select {
	case err := <-started:
		t.Fatalf("the start ended without a quorum: %v", err)
	default:
	}

	c.Nodes[1].Restart()
	if err := deadline.Receive(t, started); err != nil {
		t.Fatal(err)
	}
	if err := deadline.Receive(t, answered); rpctypes.Error(err) != rpctypes.ErrUserEmpty {
		t.Errorf("a call without credentials, made before the node had joined: %v, want %v", err, rpctypes.ErrUserEmpty)
	}
	if got, body := probe(t, "unix", metrics, "GET", "/readyz", ""); got != 200 {
		t.Errorf("/readyz with a quorum: %d %s", got, body)
	}
}
