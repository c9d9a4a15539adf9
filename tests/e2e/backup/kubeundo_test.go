package backup

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// startInformer runs tests/ecosystem/kube/informer on a namespace, and returns the lines that it prints.
func startInformer(t *testing.T, s *apiServer, namespace string) <-chan string {
	binary := filepath.Join(t.TempDir(), "informer")
	build := exec.Command("go", "build", "-o", binary, "./informer")
	build.Dir = "../../ecosystem/kube"
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the informer: %v\n%s", err, out)
	}
	cmd := exec.Command(binary, "https://"+s.address, filepath.Join(s.dir, "apiserver.crt"), kubeToken, namespace)
	in, out := must(cmd.StdinPipe())(t), must(cmd.StdoutPipe())(t)
	check(t, child.Start(cmd))
	t.Cleanup(func() { _ = in.Close(); _ = cmd.Wait() })
	lines := make(chan string, 10_000)
	go func() {
		for scanner := bufio.NewScanner(out); scanner.Scan(); {
			lines <- scanner.Text()
		}
	}()
	return lines
}

// The ConfigMaps return by watch events, with their UIDs, although only the scheduled backups still have them.
func TestKubernetesSeesAnUndo(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-undo`")
	}
	const objects, prefix = 200, "/registry/configmaps/moved/"
	hawser, location := compat.HawserBinary(t), t.TempDir()
	cluster := processes.Run(t, processes.Options{Binary: hawser, Dir: testcluster.Dir(t), Flags: []string{"--backup-allowed-urls", location}})
	var endpoints []string
	for _, m := range cluster.Members {
		endpoints = append(endpoints, m.Client)
	}
	command := func(args ...string) string { return run(t, hawser, append(args, "--endpoints", endpoints[1])...) }
	s := newAPIServer(t, binary)
	s.start(endpoints...)
	command("range", "split", prefix+"c15")
	command("cluster", "set", "backup-url="+location, "backup-interval=1s")
	s.call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "moved"}}`)
	for i := range objects {
		s.call(http.StatusCreated, http.MethodPost, kubeConfigMaps, configMap(fmt.Sprint("c", i), "", fmt.Sprint("v", i)))
	}
	lines, started := startInformer(t, s, "moved"), false
	// collect returns the objects of the next events, which must be of one kind.
	collect := func(event string) map[string]bool {
		seen := map[string]bool{}
		for len(seen) < objects {
			select {
			case line := <-lines:
				if object, ok := strings.CutPrefix(line, event+" "); ok {
					seen[object] = true
				} else if line == "list" && started || line != "list" && line != "watch" {
					t.Fatalf("the informer says %q after %d events %q", line, len(seen), event)
				}
			case <-time.After(hangLimit):
				t.Fatalf("the informer has seen %d events %q", len(seen), event)
			}
		}
		return seen
	}
	before := collect("add")
	started = true
	client := dial(t, endpoints[0], "")
	good := must(client.Get(t.Context(), prefix))(t).Header.Revision

	s.call(http.StatusOK, http.MethodDelete, kubeConfigMaps, "")
	collect("delete")
	deleted := must(client.Get(t.Context(), prefix))(t).Header.Revision
	must(client.Compact(t.Context(), deleted))(t)
	if _, err := client.Get(t.Context(), prefix, clientv3.WithRev(good)); err == nil {
		t.Fatal("the cluster still has the ConfigMaps")
	}
	testcluster.Wait(t, func() string { return "a backup with the deletes" }, func() bool {
		out, _ := exec.Command(hawser, "changes", prefix, "--since", fmt.Sprint(good), "--endpoints", endpoints[1]).Output()
		return strings.Count(string(out), " delete ") == objects
	})
	t.Log(command("undo", "--prefix", prefix, "--to", fmt.Sprint(good), "--yes"))

	for object := range collect("add") {
		if !before[object] {
			t.Errorf("%s has come back, but did not exist", object)
		}
	}
	cached := s.call(http.StatusOK, http.MethodGet, kubeConfigMaps+"?resourceVersion=0", "").Items
	if len(cached) != objects {
		t.Fatalf("the server's cache has %d ConfigMaps", len(cached))
	}
	first := cached[0].Metadata
	s.call(http.StatusOK, http.MethodPut, kubeConfigMaps+"/"+first.Name, configMap(first.Name, first.ResourceVersion, "edited"))
}
