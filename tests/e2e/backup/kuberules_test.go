package backup

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/runbook"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const (
	kubeEvents  = "/api/v1/namespaces/moved/events"
	kubeReports = "/apis/example.com/v1/namespaces/moved/reports"

	reportDefinition = `{"metadata": {"name": "reports.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
		"names": {"plural": "reports", "kind": "Report"},
		"versions": [{"name": "v1", "served": true, "storage": true,
			"schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}`
)

func kubeEvent(name string) string {
	return fmt.Sprintf(`{"metadata": {"name": %q}, "type": "Warning", "reason": "BackOff", "count": 1,
		"involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": "moved", "name": "web"}, "source": {"component": "kubelet", "host": "node"},
		"message": "Back-off restarting failed container web in pod web_moved"}`, name)
}

func kubeReport(name string) string {
	return fmt.Sprintf(`{"apiVersion": "example.com/v1", "kind": "Report", "metadata": {"name": %q}, "result": "pass"}`, name)
}

// busyRecipe is the Kubernetes guide's section on busy resources, for a cluster of six members.
type busyRecipe struct {
	t       testing.TB
	cluster *processes.Cluster
	// busy are the members that the rules give to the busy resources.
	others, busy []*processes.Member
	// commands set the rules, and flags are those of kube-apiserver.
	commands, flags string
}

func newBusyRecipe(t testing.TB, binary string, flags ...string) *busyRecipe {
	c := processes.Run(t, processes.Options{Binary: binary, Dir: testcluster.Dir(t), Members: 6, Flags: append(flags, "--replicas=3")})
	blocks := runbook.Section(t, "kubernetes", "Nodes for events and busy resources")
	if len(blocks) != 2 {
		t.Fatalf("the recipe has %d blocks; update this test", len(blocks))
	}
	r := &busyRecipe{t: t, cluster: c, others: c.Members[:3], busy: c.Members[3:], commands: blocks[0], flags: blocks[1]}
	for i, m := range c.Members {
		r.flags = strings.ReplaceAll(r.flags, fmt.Sprintf("https://10.0.0.%d:2379", i+1), m.ClientURL())
	}
	if strings.Contains(r.flags, "https:") {
		t.Fatalf("the recipe names other servers than the six members:\n%s", r.flags)
	}
	return r
}

func (r *busyRecipe) setRules() {
	hawser := `hawser() { "$BINARY" "$@" --endpoints "$ENDPOINT" --command-timeout 1m; }`
	cmd := runbook.Command(r.t.Context(), r.t.TempDir(), hawser+"\n"+r.commands)
	cmd.Env = append(child.Environ(), "BINARY="+compat.ShippedBinary(r.t), "ENDPOINT="+r.others[0].Client)
	runbook.Output(r.t, cmd)
}

// startAsAdvised starts an API server with the recipe's flags.
func (r *busyRecipe) startAsAdvised(s *apiServer) {
	var servers string
	for _, flag := range regexp.MustCompile(`--\S+`).FindAllString(r.flags, -1) {
		if list, ok := strings.CutPrefix(flag, "--etcd-servers="); ok {
			servers = list
		} else {
			s.flags = append(s.flags, flag)
		}
	}
	s.start(servers)
}

// startOnAll starts an API server with every member as an endpoint.
func (r *busyRecipe) startOnAll(s *apiServer) {
	var endpoints []string
	for _, m := range r.cluster.Members {
		endpoints = append(endpoints, m.Client)
	}
	s.start(endpoints...)
}

// sumOfMetric adds up the series of some members whose name and labels match a pattern.
func sumOfMetric(t testing.TB, pattern string, members ...*processes.Member) (sum int64) {
	t.Helper()
	sample := regexp.MustCompile(`(?m)^` + pattern + ` (\S+)$`)
	for _, m := range members {
		_, text, err := m.Get(t.Context(), "/metrics")
		check(t, err)
		for _, match := range sample.FindAllStringSubmatch(text, -1) {
			sum += int64(must(strconv.ParseFloat(match[1], 64))(t))
		}
	}
	return sum
}

// wantKeys waits until each busy member stores as many keys as there are events and reports, and each other member as many as remain.
func (r *busyRecipe) wantKeys(t *testing.T, events, reports int64) {
	t.Helper()
	store := r.cluster.Client(t)
	count := func(prefix string) int64 {
		return must(store.Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
	}
	if e, c := count("/registry/events/moved/"), count("/registry/example.com/reports/"); e != events || c != reports {
		t.Fatalf("the prefixes have %d events and %d reports, want %d and %d", e, c, events, reports)
	}
	eventually(t, func() error {
		busy := count("/registry/events/") + reports // The API server may record events of its own.
		rest := count("") - busy
		var stored []int64
		for _, m := range r.cluster.Members {
			stored = append(stored, sumOfMetric(t, "etcd_debugging_mvcc_keys_total", m))
		}
		if want := []int64{rest, rest, rest, busy, busy, busy}; !slices.Equal(stored, want) {
			return fmt.Errorf("the members store %v keys, want %v", stored, want)
		}
		t.Logf("the members store %v keys", stored)
		return nil
	})
}

func TestKubernetesWithNodesForBusyResources(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-rules`")
	}
	const batch = 60
	r, s := newBusyRecipe(t, compat.ShippedBinary(t)), newAPIServer(t, binary)
	create := func(collection, batchName string, object func(name string) string) {
		for i := range batch {
			s.call(http.StatusCreated, http.MethodPost, collection, object(fmt.Sprint(batchName, i)))
		}
	}
	createAll := func(batchName string) {
		create(kubeEvents, batchName, kubeEvent)
		create(kubeReports, batchName, kubeReport)
		create(kubeConfigMaps, batchName, func(name string) string { return configMap(name, "", "v") })
	}
	awaitReports := func() {
		eventually(t, func() error {
			if code, answer, err := s.send(http.MethodGet, kubeReports, ""); code != http.StatusOK {
				return fmt.Errorf("listing reports: status %d: %v %s", code, err, answer)
			}
			return nil
		})
	}
	r.startOnAll(s)
	s.call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "moved"}}`)
	s.call(http.StatusCreated, http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", reportDefinition)
	awaitReports()
	createAll("before")
	want := s.list(kubeEvents, kubeReports, kubeConfigMaps)

	r.setRules()
	r.wantKeys(t, batch, batch)
	wantSame(t, "under the rules", s.list(kubeEvents, kubeReports, kubeConfigMaps), want)

	s.stop()
	r.startAsAdvised(s)
	awaitReports()
	wantSame(t, "with the override", s.list(kubeEvents, kubeReports, kubeConfigMaps), want)
	createAll("after")
	r.wantKeys(t, 2*batch, 2*batch)

	// Both API groups of events use the override. The API server's own writes, such as those of its lease, are far fewer than a batch.
	const transactions = `grpc_server_started_total\{grpc_method="Txn".*\}`
	wantCalls := func(what string, takers, spared []*processes.Member, write func()) {
		taken, leaked := -sumOfMetric(t, transactions, takers...), -sumOfMetric(t, transactions, spared...)
		write()
		taken, leaked = taken+sumOfMetric(t, transactions, takers...), leaked+sumOfMetric(t, transactions, spared...)
		if taken < batch || leaked > batch/4 {
			t.Errorf("%d %s: their endpoints got %d transactions, and the other members %d", batch, what, taken, leaked)
		}
	}
	wantCalls("events", r.busy, r.others, func() { create(kubeEvents, "core", kubeEvent) })
	wantCalls("events of events.k8s.io", r.busy, r.others, func() {
		for i := range batch {
			s.call(http.StatusOK, http.MethodDelete, fmt.Sprint("/apis/events.k8s.io/v1/namespaces/moved/events/core", i), "")
		}
	})
	wantCalls("reports", r.others, r.busy, func() { create(kubeReports, "passed", kubeReport) })
	r.wantKeys(t, 2*batch, 3*batch)
}
