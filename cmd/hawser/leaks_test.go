package main

import (
	"encoding/base64"
	"encoding/hex"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// marker is a part of every secret, key and name that must not be shown.
const marker = "zq7private"

// wantNoMarker looks for the marker as text, in hexadecimal, and in base64 at each alignment.
func wantNoMarker(t *testing.T, where, content string) {
	t.Helper()
	forms := []string{marker, hex.EncodeToString([]byte(marker))}
	for skipped := range 3 {
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(marker[skipped:skipped+6])))
	}
	for _, form := range forms {
		if i := strings.Index(content, form); i >= 0 {
			t.Errorf("%s reveals %q", where, content[max(i-60, 0):min(i+40, len(content))])
		}
	}
}

func TestDiagnosticsRevealNoSecretsOrKeys(t *testing.T) {
	args := os.Args
	os.Args = []string{args[0], "--initial-cluster-token", marker}
	t.Cleanup(func() { os.Args = args })
	metricsAddress := ports.Loopback(t)
	n := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) {
		c.BcryptCost, c.EnablePprof, c.Metrics = 4, true, "extensive"
		c.InitialClusterToken, c.InitialRootPassword = marker+"-token", marker+"-root"
		c.ListenMetricsURLs = []url.URL{{Scheme: "http", Host: metricsAddress}}
	}}).Nodes[0]
	address := n.Inside().ClientAddr()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	login := func(user, password string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Username: user, Password: password, Logger: zap.NewNop()})
		must(nil, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	hawser := func(args ...string) {
		t.Helper()
		code, _, stderr := execute(t, "", append(args, "--user", "root:"+marker+"-root", "--endpoints", address, "--command-timeout=1m")...)
		if code != 0 {
			t.Fatalf("%v: code %d, %s", args, code, stderr)
		}
	}
	const tenant, user, prefix = marker + "-tenant", marker + "-user", "/t/" + marker + "/"
	root := login("root", marker+"-root")
	must(root.UserAdd(t.Context(), user, marker))
	hawser("tenant", "create", tenant, "--prefix", prefix, "--users", user)
	hawser("tenant", "allow-move", tenant)
	hawser("quota", "set", prefix, "--keys", "3")
	hawser("quota", "set", "/"+marker+"/", "--keys", "3")
	hawser("limit", "set", user, "--watchers", "3")
	hawser("range", "split", prefix+marker+`"`+strings.Repeat("x", 100)+marker)
	must(root.Put(t.Context(), "/"+marker+"/key", marker))
	ofTenant := login(user, marker)
	for _, key := range []string{"a", "b", "c"} {
		must(ofTenant.Put(t.Context(), "/"+marker+"/"+key, marker))
	}
	if _, err := ofTenant.Put(t.Context(), marker, marker); err == nil {
		t.Fatal("a put above the quota succeeded")
	}

	for _, host := range []string{address, metricsAddress} {
		for _, path := range []string{
			"/metrics", "/health", "/readyz?verbose", "/livez?verbose", "/version", "/debug/vars", "/ui", "/ui/api/usage",
			"/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/goroutine?debug=1", "/debug/pprof/goroutine?debug=2", "/debug/pprof/heap?debug=1",
		} {
			resp, err := http.Get("http://" + host + path)
			must(nil, err)
			body, err := io.ReadAll(resp.Body)
			must(nil, err)
			must(nil, resp.Body.Close())
			wantNoMarker(t, path, string(body))
			if path == "/metrics" && !strings.Contains(string(body), `hawser_prefix_quota_rejected_total{prefix="tenant-`) {
				t.Error("the metrics lack the tenant's quota")
			}
		}
	}

	name := filepath.Join(t.TempDir(), "bundle.tar.gz")
	hawser("debug", "bundle", name, "--cpu-seconds=0")
	files := readBundle(t, name)
	for file, content := range files {
		wantNoMarker(t, file, file+content)
	}
	if files["errors.txt"] != "" || !strings.Contains(files["events.json"], "was split off at") {
		t.Errorf("the bundle is incomplete: %s%s", files["errors.txt"], files["events.json"])
	}
}
