package backup

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/delay"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// controlPlane is an API server and a controller manager on three members with scheduled backups.
// It has one node, whose scheduler and kubelet the test plays.
type controlPlane struct {
	t          *testing.T
	cluster    *processes.Cluster
	store      *clientv3.Client
	server     *apiServer
	kubeconfig string
	// encrypted names the resources that the API server may encrypt.
	encrypted string
	// endpoints are those of hawser commands.
	endpoints []string
}

// in returns the control plane for a subtest.
func (p controlPlane) in(t *testing.T) controlPlane {
	p.t = t
	return p
}

// fromAfar returns the control plane for commands that are slower than the controllers, as on an operator's laptop.
func (p controlPlane) fromAfar() controlPlane {
	l, member := must(net.Listen("tcp", "127.0.0.1:0"))(p.t), p.endpoints[0]
	p.t.Cleanup(func() { _ = l.Close() })
	go delay.Forward(p.t.Context(), l, func() (net.Conn, error) { return net.Dial("tcp", member) }, 100*time.Millisecond)
	p.endpoints = []string{l.Addr().String()}
	return p
}

// allResources are the encrypted ones of a control plane that encrypts from its start.
const allResources = "*.*"

// startAPIServer starts a control plane without controllers. It defines Widgets in some API groups, because the
// garbage collector looks for new resources only twice a minute.
func startAPIServer(t *testing.T, encrypted string, widgetGroups ...string) controlPlane {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver, and a kube-controller-manager beside it; run `make kube-undo`")
	}
	location := t.TempDir()
	p := controlPlane{t: t, server: newAPIServer(t, binary), kubeconfig: filepath.Join(t.TempDir(), "kubeconfig"), encrypted: encrypted}
	p.cluster = processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Flags: []string{"--backup-allowed-urls", location}})
	p.store, p.endpoints = p.cluster.Client(t), clientAddresses(p.cluster)
	p.mustRun("range", "split", "/registry/namespaces/", "/registry/rolebindings/shop/b15")
	p.mustRun("cluster", "set", "backup-url="+location, "backup-interval=5s")

	s := p.server
	p.encrypt(encrypted == allResources)
	s.flags = []string{"--etcd-compaction-interval", "0", "--delete-collection-workers", strconv.Itoa(kubeWorkers),
		// Cases run side by side, and one should not draw the address of another's deleted Service.
		"--service-cluster-ip-range", "10.96.0.0/12",
		"--encryption-provider-config", "encryption.json", "--encryption-provider-config-automatic-reload"}
	s.start(p.endpoints...)
	transport := s.client.Transport.(*http.Transport)
	transport.DisableKeepAlives, transport.MaxIdleConnsPerHost = false, 2*kubeWorkers
	for _, group := range widgetGroups {
		p.create(kubeDefinitions, `{"metadata": {"name": "widgets.%s"}, "spec": {"group": %[1]q, "scope": "Namespaced",
			"names": {"plural": "widgets", "kind": "Widget"}, "versions": [{"name": "v1", "served": true, "storage": true,
			"schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}`, group)
		p.awaitStatus(http.StatusOK, "/apis/"+group+"/v1/widgets")
	}
	p.create("/api/v1/nodes", `{"metadata": {"name": "node"}}`)
	return p
}

// startControllers runs kube-controller-manager under a name, which becomes the manager of the fields that it writes.
func (p controlPlane) startControllers(name string) {
	t, s := p.t, p.server
	program := filepath.Join(t.TempDir(), name)
	check(t, os.Symlink(filepath.Join(filepath.Dir(s.binary), "kube-controller-manager"), program))
	authority := filepath.Join(s.dir, "apiserver.crt")
	check(t, os.WriteFile(p.kubeconfig, fmt.Appendf(nil, `{"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": [{"name": "c", "cluster": {"server": "https://%s", "certificate-authority": %q}}],
		"users": [{"name": "c", "user": {"token": %q}}], "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}]}`,
		s.address, authority, kubeToken), 0o600))
	// The node sends no heartbeats, for which the lifecycle controller would evict its pods.
	cmd := exec.Command(program, "--kubeconfig", p.kubeconfig,
		"--controllers", "*,-node-lifecycle-controller", "--secure-port", "0", "--leader-elect=false", "--root-ca-file", authority,
		"--kube-api-qps", "200", "--kube-api-burst", "400", "--flex-volume-plugin-dir", t.TempDir(), "-v", "2")
	cmd.Dir, cmd.Env = t.ArtifactDir(), []string{}
	startProgram(t, cmd)
	repeat(t, 250*time.Millisecond, func(context.Context, int) error { return p.runPods() })
}

// encrypt says how the encrypted resources are to be written. The API server reads the file once a minute.
func (p controlPlane) encrypt(encrypt bool) {
	providers := []string{`{"identity": {}}`,
		fmt.Sprintf(`{"aescbc": {"keys": [{"name": "k", "secret": %q}]}}`, base64.StdEncoding.EncodeToString(make([]byte, 32)))}
	if encrypt {
		providers[0], providers[1] = providers[1], providers[0]
	}
	path := filepath.Join(p.server.dir, "encryption.json")
	check(p.t, os.WriteFile(path+".new", fmt.Appendf(nil, `{"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
		"resources": [{"resources": [%q], "providers": [%s]}]}`, p.encrypted, strings.Join(providers, ",")), 0o600))
	check(p.t, os.Rename(path+".new", path))
}

// runPods takes each pod one step further, as a scheduler and a kubelet would.
// A request is refused if the pod has changed since the list, and the next list shows what is left to do.
func (p controlPlane) runPods() error {
	pods, err := p.request(http.MethodGet, "/api/v1/pods?resourceVersion=0", "")
	if err != nil {
		return err
	}
	for _, pod := range pods.Items {
		m := pod.Metadata
		path, identity := collection("pods", m.Namespace)+"/"+m.Name, fmt.Sprintf(`{"name": %q, "uid": %q}`, m.Name, m.UID)
		switch {
		case m.DeletionTimestamp != "":
			_, _, err = p.server.send(http.MethodDelete, path, fmt.Sprintf(`{"gracePeriodSeconds": 0, "preconditions": {"uid": %q}}`, m.UID))
		case pod.Spec.NodeName == "":
			_, _, err = p.server.send(http.MethodPost, path+"/binding", `{"metadata": `+identity+`, "target": {"name": "node"}}`)
		case pod.Status.Phase == "Pending":
			n, _ := strconv.Atoi(m.ResourceVersion) // It gives each pod an address of its own.
			_, _, err = p.server.send(http.MethodPatch, path+"/status", fmt.Sprintf(`{"metadata": {"resourceVersion": %q},
				"status": {"phase": "Running", "podIP": "10.1.%d.%d", "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": %q}]}}`,
				m.ResourceVersion, n>>8&255, n&255, time.Now().Format(time.RFC3339)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// kubeResource has the fields that the undo's tests read, of an object or of a list.
type kubeResource struct {
	Metadata struct {
		Name, Namespace, UID, ResourceVersion, DeletionTimestamp string
		Labels                                                   json.RawMessage
	}
	Spec struct {
		NodeName   string
		Finalizers []string
	}
	Status struct {
		Phase, LastScheduleTime, CompletionTime string
		Allowed                                 bool
	}
	Data      json.RawMessage
	Endpoints []struct{ Conditions struct{ Ready bool } }
	Items     []kubeResource
}

func (p controlPlane) request(method, path, body string) (o kubeResource, err error) {
	code, answer, err := p.server.send(method, path, body)
	if err != nil || code/100 != 2 {
		return o, fmt.Errorf("%s %s: status %d: %v %s", method, path, code, err, answer)
	}
	if method == http.MethodDelete {
		return o, nil // The answer may be a Status.
	}
	return o, json.Unmarshal(answer, &o)
}

func (p controlPlane) get(path string) kubeResource {
	p.t.Helper()
	return must(p.request(http.MethodGet, path, ""))(p.t)
}

func (p controlPlane) create(path, format string, args ...any) kubeResource {
	p.t.Helper()
	return must(p.request(http.MethodPost, path, fmt.Sprintf(format, args...)))(p.t)
}

func (p controlPlane) patch(path, format string, args ...any) kubeResource {
	p.t.Helper()
	return must(p.request(http.MethodPatch, path, fmt.Sprintf(format, args...)))(p.t)
}

// kubeWorkers is the number of requests that createMany makes at a time.
const kubeWorkers = 8

func (p controlPlane) createMany(path string, count int, body func(i int) string) {
	p.t.Helper()
	var workers sync.WaitGroup
	errs := make([]error, kubeWorkers)
	for w := range kubeWorkers {
		workers.Go(func() {
			for i := w; i < count && errs[w] == nil; i += kubeWorkers {
				_, errs[w] = p.request(http.MethodPost, path, body(i))
			}
		})
	}
	workers.Wait()
	check(p.t, errors.Join(errs...))
}

func (p controlPlane) delete(path string) {
	p.t.Helper()
	must(p.request(http.MethodDelete, path, ""))(p.t)
}

func (p controlPlane) awaitStatus(want int, path string) {
	p.t.Helper()
	eventually(p.t, func() error {
		if code, answer, err := p.server.send(http.MethodGet, path, ""); code != want {
			return fmt.Errorf("%s has status %d, want %d: %v %s", path, code, want, err, answer)
		}
		return nil
	})
}

// awaitEmpty waits until a namespace has none of some resources.
func (p controlPlane) awaitEmpty(namespace string, resources ...string) {
	p.t.Helper()
	eventually(p.t, func() error {
		for _, resource := range resources {
			if left := p.get(collection(resource, namespace)).Items; len(left) > 0 {
				return fmt.Errorf("%s has %d %s", namespace, len(left), resource)
			}
		}
		return nil
	})
}

func (p controlPlane) revision() int64 {
	return must(p.store.Get(p.t.Context(), "/"))(p.t).Header.Revision
}

// compactBackedUp compacts all history, once a scheduled backup has it.
func (p controlPlane) compactBackedUp() {
	revision, metric := p.revision(), regexp.MustCompile(`(?m)^hawser_backup_revision (.+)$`)
	eventually(p.t, func() error {
		_, metrics, err := p.cluster.Members[0].Get(p.t.Context(), "/metrics")
		if found := metric.FindStringSubmatch(metrics); found == nil || int64(must(strconv.ParseFloat(found[1], 64))(p.t)) < revision {
			return fmt.Errorf("no backup has revision %d: %q %v", revision, found, err)
		}
		return nil
	})
	must(p.store.Compact(p.t.Context(), revision, clientv3.WithCompactPhysical()))(p.t)
}

// run returns the output and the exit code of a hawser command.
func (p controlPlane) run(args ...string) (string, int) {
	ctx, cancel := context.WithTimeout(p.t.Context(), hangLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, compat.HawserBinary(p.t), append(args, "--endpoints", strings.Join(p.endpoints, ","))...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		p.t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func (p controlPlane) mustRun(args ...string) string {
	p.t.Helper()
	out, code := p.run(args...)
	if code != 0 {
		p.t.Fatalf("hawser %q exits with %d:\n%s", args, code, out)
	}
	return out
}
