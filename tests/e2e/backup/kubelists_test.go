package backup

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestKubernetesListsALargeResource(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-lists`")
	}
	const objects, objectBytes, memoryLimit = 12_000, 15_000, 512 << 20
	memoryFlag := fmt.Sprint("--memory-limit-bytes=", memoryLimit)
	cluster := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Members: 1, Flags: []string{memoryFlag, "--accept-proxies"}})
	node := cluster.Members[0]
	// kube-apiserver reads JSON from its store too, and writing it directly is much quicker.
	store := dial(t, node.Client, "")
	for first := 0; first < objects; first += 50 {
		var puts []clientv3.Op
		for i := first; i < first+50; i++ {
			var value strings.Builder
			for value.Len() < objectBytes {
				value.WriteString(rand.Text())
			}
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("/registry/configmaps/moved/c%05d", i), fmt.Sprintf(
				`{"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "c%05d", "namespace": "moved"}, "data": {"value": %q}}`, i, value.String())))
		}
		must(store.Txn(t.Context()).Then(puts...).Commit())(t)
	}
	wantAll := func(s *apiServer, what, query string) {
		t.Helper()
		s.accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1" // it still reads whole objects
		if got := len(s.call(http.StatusOK, http.MethodGet, kubeConfigMaps+query, "").Items); got != objects {
			t.Errorf("%s: %d objects, want %d", what, got, objects)
		}
	}

	cached := newAPIServer(t, binary)
	cached.start(node.Client)
	// A watch gets 429 until the cache is full.
	var code int
	testcluster.Wait(t, func() string { return fmt.Sprint("a watch; the last status was ", code) }, func() bool {
		code, _, _ = cached.send(http.MethodGet, kubeConfigMaps+"?watch=1&timeoutSeconds=1&fieldSelector=metadata.name=c00000", "")
		return code == http.StatusOK
	})
	wantAll(cached, "from the cache", "?resourceVersion=0")
	cached.stop()

	direct := newAPIServer(t, binary)
	direct.flags = []string{"--watch-cache=false", "--request-timeout=10m"}
	direct.start(node.Client)
	wantAll(direct, "in one page", "?limit=20000")
	wantAll(direct, "without a limit", "")
	direct.stop()

	temporary := os.TempDir()
	t.Setenv("TMPDIR", filepath.Join(temporary, "missing", "directory"))
	diskless := must(cluster.StartProxy(t.Context(), memoryFlag))(t)
	t.Setenv("TMPDIR", temporary)
	direct.start(diskless.Client)
	// No release of kube-apiserver uses RangeStream for a page with a selector.
	wantAll(direct, "in one page, without scratch space", "?limit=20000&labelSelector=!absent")
	wantAll(direct, "without a limit or scratch space", "")

	for name, server := range map[string]*processes.Member{"node": node, "proxy": diskless} {
		peak := must(server.Usage())(t).PeakBytes
		if t.Logf("the %s's peak was %d MiB", name, peak>>20); peak > memoryLimit {
			t.Error("that is above its limit")
		}
	}
}
