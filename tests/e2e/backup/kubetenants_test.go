package backup

import (
	"bufio"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Each kube-apiserver has the default prefix, its own certificate, and compacts every 10 s.
func TestKubernetesAsThreeTenants(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-tenants`")
	}
	const configMaps = "/api/v1/namespaces/default/configmaps"
	ctx, ca, secure := t.Context(), certificates.NewAuthority(t), map[string]string{}
	var endpoints []string
	for i := range 3 {
		secure[nameOf(i)] = ports.Loopback(t)
		endpoints = append(endpoints, "https://"+secure[nameOf(i)])
	}
	pair := ca.Issue(t, "server", nil)
	nodes := startCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) {
		c.ListenClientURLs = append(c.ListenClientURLs, url.URL{Scheme: "https", Host: secure[c.Name]})
		c.ClientTLS = transport.TLSInfo{CertFile: pair.Cert, KeyFile: pair.Key, TrustedCAFile: ca.File, ClientCertAuth: true}
		c.BcryptCost, c.AutoCompactionMode, c.AutoCompactionWindow = 4, config.Periodic, 10*time.Second
	}}).Nodes
	core, setup := nodes[0].Inside().Core(), nodes[0].Client()
	testcluster.Wait(t, func() string { return "the first cut" }, func() bool { return core.Version.Known() })
	must(setup.UserAdd(ctx, "root", "root"))(t)
	must(setup.UserGrantRole(ctx, "root", "root"))(t)
	must(setup.AuthEnable(ctx))(t)
	root := dial(t, address(nodes[0]), "root")
	admin := adminpb.NewTenantsClient(root.ActiveConnection())

	servers := map[string]*apiServer{}
	for _, name := range []string{"idle", "light", "busy"} {
		must(root.UserAdd(ctx, name, name))(t)
		must(admin.CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: name, Prefix: []byte("/" + name + "/"), Users: []string{name}}))(t)
		s, own := newAPIServer(t, binary), ca.Issue(t, name, nil)
		s.flags = []string{"--etcd-compaction-interval", "10s", "--etcd-cafile", ca.File, "--etcd-certfile", own.Cert, "--etcd-keyfile", own.Key}
		s.start(endpoints...)
		s.call(http.StatusCreated, http.MethodPost, configMaps, configMap("same", "", name))
		servers[name] = s
	}
	idle := servers["idle"]
	request := must(http.NewRequestWithContext(ctx, http.MethodGet, "https://"+idle.address+configMaps+"?watch=1&resourceVersion="+
		idle.call(http.StatusOK, http.MethodGet, configMaps, "").Metadata.ResourceVersion, nil))(t)
	request.Header.Set("Authorization", "Bearer "+kubeToken)
	watch := must((&http.Client{Transport: idle.client.Transport}).Do(request))(t)
	defer watch.Body.Close()

	// The busy one writes until every tenant has compacted some of that.
	value, first := strings.Repeat("x", 100<<10), must(root.Get(ctx, "k"))(t).Header.Revision
	writes, peak := 0, int64(0)
	size := func() int64 {
		return must(adminpb.NewAdminClient(root.ActiveConnection()).Usage(ctx, &adminpb.UsageRequest{Prefix: []byte("/busy/")}))(t).Root.Bytes
	}
	// The keys outside the tenants never change, so nothing compacts them.
	removed := func() int64 {
		below := core.MVCC.GC.Removed()
		return min(below.At([]byte("/idle/k")), below.At([]byte("/light/k")), below.At([]byte("/busy/k")))
	}
	for pace := time.Tick(50 * time.Millisecond); removed() < first+100; <-pace {
		if writes++; writes > 3000 {
			t.Fatalf("no garbage is removed: %v", must(admin.ListTenants(ctx, &adminpb.ListTenantsRequest{}))(t))
		}
		servers["busy"].call(http.StatusOK, http.MethodPut, configMaps+"/same", configMap("same", "", fmt.Sprint(writes, value)))
		if writes%20 == 0 {
			servers["light"].call(http.StatusCreated, http.MethodPost, configMaps, configMap(fmt.Sprint("light", writes), "", "v"))
			peak = max(peak, size())
		}
	}
	testcluster.Wait(t, func() string { return fmt.Sprintf("the busy tenant to shrink from %d bytes; it has %d", peak, size()) }, func() bool { return size() < peak/5 })
	t.Logf("after %d writes, the busy tenant has shrunk from %d to %d bytes", writes, peak, size())

	if items := idle.call(http.StatusOK, http.MethodGet, configMaps, "").Items; len(items) != 1 || items[0].Data["value"] != "idle" {
		t.Errorf("the idle tenant has %d ConfigMaps", len(items))
	}
	idle.call(http.StatusOK, http.MethodDelete, configMaps+"/same", "")
	if event := must(bufio.NewReader(watch.Body).ReadString('\n'))(t); !strings.Contains(event, `"DELETED"`) {
		t.Errorf("the idle tenant's watch got %.300s", event)
	}
	for name, s := range servers {
		for line := range strings.Lines(string(must(os.ReadFile(filepath.Join(s.dir, "log")))(t))) {
			if strings.Contains(line, "has been compacted") || strings.Contains(line, "permission denied") || strings.Contains(line, "Terminating all watchers") {
				t.Errorf("%s logged %s", name, line)
			}
		}
	}
}
