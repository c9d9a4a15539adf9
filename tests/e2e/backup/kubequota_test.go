package backup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const kubeTenant = "/api/v1/namespaces/tenant"

// expect logs and checks the status of a request, and returns the answer.
func (s *apiServer) expect(what string, wantCode int, method, path, body string) []byte {
	s.t.Helper()
	code, answer, err := s.send(method, path, body)
	var failure struct{ Message string }
	_ = json.Unmarshal(answer, &failure) // probes answer in plain text
	s.t.Logf("%-40s %d %s", what, code, failure.Message)
	if err != nil || code != wantCode || code == http.StatusInternalServerError && !strings.Contains(failure.Message, "database space exceeded") {
		s.t.Errorf("%s: status %d, want %d: %v %s", what, code, wantCode, err, answer)
	}
	return answer
}

// populateTenant creates objects whose deletion is a single delete, or begins with an update.
func (s *apiServer) populateTenant() {
	s.call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "tenant"}}`)
	s.call(http.StatusCreated, http.MethodPost, kubeTenant+"/serviceaccounts", `{"metadata": {"name": "default"}}`)
	for _, name := range []string{"1", "2"} {
		s.call(http.StatusCreated, http.MethodPost, kubeTenant+"/configmaps", configMap("plain"+name, "", "v"))
		s.call(http.StatusCreated, http.MethodPost, kubeTenant+"/configmaps", `{"metadata": {"name": "held`+name+`", "finalizers": ["test.example/hold"]}}`)
		s.call(http.StatusCreated, http.MethodPost, kubeTenant+"/pods",
			`{"metadata": {"name": "pod`+name+`"}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}}`)
	}
}

func TestKubernetesWithAFullPrefix(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-quota`")
	}
	const ok, created, noSpace = http.StatusOK, http.StatusCreated, http.StatusInternalServerError
	const configMaps = kubeTenant + "/configmaps"
	var endpoints []string
	nodes := startCluster(t, 3, testcluster.Options{}).Nodes
	for _, n := range nodes {
		endpoints = append(endpoints, address(n))
	}
	ctx, store := t.Context(), nodes[0].Client()
	admin := adminpb.NewQuotasClient(store.ActiveConnection())
	full, other := newAPIServer(t, binary), newAPIServer(t, binary)
	full.flags = []string{"--etcd-prefix", "/full", "--etcd-compaction-interval", "2s"}
	other.flags = []string{"--etcd-prefix", "/other", "--etcd-compaction-interval", "0"}
	for _, s := range []*apiServer{full, other} {
		s.start(endpoints...)
		s.populateTenant()
	}
	setQuota := func(bytes int64) {
		must(admin.SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("/full/"), Bytes: proto.Int64(bytes)}))(t)
	}
	const quota = 1 << 20
	setQuota(quota)
	made := 0
	fill := func() {
		for _, size := range []int{20 << 10, 1 << 10, 1} {
			for code := created; code == created && made < 2000; made++ {
				code, _, _ = full.send(http.MethodPost, configMaps, configMap(fmt.Sprint("fill", made), "", strings.Repeat("x", size)))
			}
		}
	}
	fill()
	used := must(admin.ListQuotas(ctx, &adminpb.ListQuotasRequest{}))(t).Quotas[0].UsedBytes
	if t.Logf("the prefix holds %d bytes of %d", used, quota); used < quota*9/10 || used > quota+3*quota/16 {
		t.Fatal("that is outside the bound")
	}
	large := strings.Repeat("x", 8<<10)
	common := func(name string) {
		full.expect("create", noSpace, http.MethodPost, configMaps, configMap("new", "", large))
		version := full.call(ok, http.MethodGet, configMaps, "").Metadata.ResourceVersion
		full.expect("get", ok, http.MethodGet, configMaps+"/plain"+name, "")
		full.expect("list", ok, http.MethodGet, configMaps, "")
		full.expect("delete", ok, http.MethodDelete, configMaps+"/plain"+name, "")
		if events := full.expect("watch", ok, http.MethodGet, configMaps+"?watch=1&timeoutSeconds=3&resourceVersion="+version, ""); !bytes.Contains(events, []byte(`"DELETED"`)) {
			t.Errorf("the watch lacks the deletion: %s", events)
		}
		full.expect("/readyz", ok, http.MethodGet, "/readyz", "")
		full.expect("/livez", ok, http.MethodGet, "/livez", "")
		other.expect("the other: create", created, http.MethodPost, configMaps, configMap("new"+name, "", large))
		other.expect("the other: update", ok, http.MethodPut, configMaps+"/plain"+name, configMap("plain"+name, "", large))
		other.expect("the other: delete a pod", ok, http.MethodDelete, kubeTenant+"/pods/pod"+name, "")
		other.expect("the other: /readyz", ok, http.MethodGet, "/readyz", "")
	}

	t.Log("At the quota:")
	full.expect("update", ok, http.MethodPut, configMaps+"/plain1", configMap("plain1", "", large))
	full.expect("update beyond the reserve", noSpace, http.MethodPut, configMaps+"/plain1", configMap("plain1", "", strings.Repeat("x", quota/8)))
	full.expect("delete a pod gracefully", ok, http.MethodDelete, kubeTenant+"/pods/pod1", "")
	full.expect("finish its deletion", ok, http.MethodDelete, kubeTenant+"/pods/pod1?gracePeriodSeconds=0", "")
	full.expect("delete with a finalizer", ok, http.MethodDelete, configMaps+"/held1", "")
	held := full.expect("get it", ok, http.MethodGet, configMaps+"/held1", "")
	full.expect("remove the finalizer", ok, http.MethodPut, configMaps+"/held1", strings.Replace(string(held), `"finalizers":["test.example/hold"]`, `"finalizers":[]`, 1))
	full.expect("get it again", http.StatusNotFound, http.MethodGet, configMaps+"/held1", "")
	common("1")
	for i := range 15 { // more than the overshoot
		full.call(ok, http.MethodDelete, fmt.Sprint(configMaps, "/fill", i), "")
	}
	full.expect("create after deletes", created, http.MethodPost, configMaps, configMap("instead", "", "v"))

	t.Log("Far above a lowered quota:")
	setQuota(quota / 2)
	compactions := func() int64 {
		return append(must(store.Get(ctx, "compact_rev_key"))(t).Kvs, nil)[0].GetVersion()
	}
	before := compactions()
	full.expect("update that grows", noSpace, http.MethodPut, configMaps+"/plain2", configMap("plain2", "", "longer"))
	full.expect("update of the same size", ok, http.MethodPut, configMaps+"/plain2", configMap("plain2", "", "w"))
	full.expect("delete a pod gracefully", noSpace, http.MethodDelete, kubeTenant+"/pods/pod2", "")
	full.expect("delete a pod at once", noSpace, http.MethodDelete, kubeTenant+"/pods/pod2?gracePeriodSeconds=0", "")
	full.expect("delete with a finalizer", noSpace, http.MethodDelete, configMaps+"/held2", "")
	common("2")
	testcluster.Wait(t, func() string { return "a compaction" }, func() bool { return compactions() >= before+2 })
	full.stop()
	full.start(endpoints...)
	full.expect("/readyz after a restart", ok, http.MethodGet, "/readyz", "")

	t.Log("After raising the quota:")
	setQuota(4 * quota)
	full.expect("create", created, http.MethodPost, configMaps, configMap("new", "", large))
	full.expect("delete a pod gracefully", ok, http.MethodDelete, kubeTenant+"/pods/pod2", "")
	if alarms := must(store.AlarmList(ctx))(t).Alarms; len(alarms) > 0 {
		t.Errorf("alarms: %v", alarms)
	}
}
