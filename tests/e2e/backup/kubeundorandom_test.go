package backup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// editable is a kind of object with what users and controllers do to it. In its texts, NS stands for the name of the
// namespace and of the object, and # for a small random number.
type editable struct {
	collection, directory string
	// fields are those of a new object, except for its metadata.
	fields string
	// edits are merge patches, each after its subresource if it has one. The API server may refuse any of them.
	edits []string
}

const (
	webTemplate = `"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "i#"}]}}`
	webWorkload = `"spec": {"selector": {"matchLabels": {"app": "web"}}, ` + webTemplate + `}`
	newTemplate = `{"spec": {` + webTemplate + `}}`
	oneGiB      = `"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}`
)

var metadataEdits = []string{
	`{"metadata": {"labels": {"l#": "#"}}}`, `{"metadata": {"labels": {"l#": null}}}`, `{"metadata": {"annotations": {"a#": "#"}}}`,
	`{"metadata": {"finalizers": ["example.com/f#"]}}`,
}

var editables = []editable{
	{"/api/v1/namespaces/NS/configmaps", "configmaps/NS", `"data": {"a": "b"}`,
		[]string{`{"data": {"k#": "#"}}`, `{"data": null}`, `{"binaryData": {"b#": "AA=="}}`, `{"immutable": true}`}},
	{"/api/v1/namespaces/NS/secrets", "secrets/NS", `"stringData": {"a": "b"}`, []string{`{"stringData": {"k#": "#"}}`, `{"immutable": true}`}},
	{"/api/v1/namespaces/NS/serviceaccounts", "serviceaccounts/NS", `"secrets": []`, []string{`{"imagePullSecrets": [{"name": "s#"}]}`}},
	{"/api/v1/namespaces/NS/pods", "pods/NS", `"spec": {"containers": [{"name": "c", "image": "i"}], "schedulingGates": [{"name": "g"}]}`, []string{
		`{"spec": {"containers": [{"name": "c", "image": "i#"}]}}`, `{"spec": {"schedulingGates": null}}`, `{"spec": {"activeDeadlineSeconds": 10#}}`,
		`/binding{"metadata": {"name": "NS"}, "target": {"name": "node"}}`, `/status{"status": {"phase": "Running", "podIP": "10.1.0.#"}}`,
		`/resize{"spec": {"containers": [{"name": "c", "image": "i", "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]}]}}`,
		`/ephemeralcontainers{"spec": {"ephemeralContainers": [{"name": "debug", "image": "i"}]}}`}},
	{"/api/v1/namespaces/NS/services", "services/specs/NS", `"spec": {"ports": [{"port": 80}]}`, []string{
		`{"spec": {"selector": {"app": "a#"}}}`, `{"spec": {"ports": [{"port": 8#}]}}`, `{"spec": {"sessionAffinity": "ClientIP"}}`,
		`{"spec": {"type": "LoadBalancer"}}`, `{"spec": {"externalTrafficPolicy": "Local"}}`, `{"spec": {"type": "ExternalName", "externalName": "e#.example.com"}}`,
		`{"spec": {"type": "ClusterIP", "externalName": null}}`, `/status{"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.#"}]}}}`}},
	{"/api/v1/namespaces/NS/persistentvolumeclaims", "persistentvolumeclaims/NS", `"spec": {` + oneGiB + `}`, []string{
		`{"spec": {"volumeName": "v#"}, "metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}}`, `{"spec": {"storageClassName": "NS"}}`,
		`/status{"status": {"phase": "Bound", "capacity": {"storage": "#Gi"}}}`, `{"spec": {"resources": {"requests": {"storage": "#Gi"}}}}`}},
	{"/api/v1/persistentvolumes", "persistentvolumes", `"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "csi": {"driver": "d", "volumeHandle": "h"}}`, []string{
		`{"spec": {"claimRef": {"namespace": "NS", "name": "c#"}}}`, `{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}`, `{"spec": {"mountOptions": ["o#"]}}`,
		`{"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "k", "operator": "Exists"}]}]}}}}`, `/status{"status": {"phase": "Bound"}}`}},
	{"/api/v1/nodes", "minions", `"spec": {}`, []string{
		`{"spec": {"unschedulable": true}}`, `{"spec": {"podCIDR": "10.#.0.0/24", "podCIDRs": ["10.#.0.0/24"]}}`, `{"spec": {"providerID": "p#"}}`,
		`{"spec": {"taints": [{"key": "t#", "effect": "NoSchedule"}]}}`, `/status{"status": {"capacity": {"cpu": "#"}}}`}},
	{"/api/v1/namespaces/NS/resourcequotas", "resourcequotas/NS", `"spec": {"hard": {"example.com/things": "1"}}`, []string{`{"spec": {"hard": {"example.com/things": "#"}}}`}},
	{"/apis/apps/v1/namespaces/NS/deployments", "deployments/NS", webWorkload, []string{
		newTemplate, `{"spec": {"replicas": #}}`, `{"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}}`,
		`/status{"status": {"replicas": #}, "metadata": {"annotations": {"deployment.kubernetes.io/revision": "#"}}}`}},
	{"/apis/apps/v1/namespaces/NS/daemonsets", "daemonsets/NS", webWorkload, []string{newTemplate, `{"spec": {"minReadySeconds": #}}`, `/status{"status": {"numberReady": #}}`}},
	{"/apis/apps/v1/namespaces/NS/statefulsets", "statefulsets/NS", webWorkload, []string{newTemplate, `{"spec": {"replicas": #}}`, `{"spec": {"ordinals": {"start": #}}}`}},
	{"/apis/batch/v1/namespaces/NS/jobs", "jobs/NS", `"spec": {"suspend": true, "completionMode": "Indexed", "completions": 2, ` + jobSpec[1:], []string{
		`{"spec": {"suspend": false}}`, `{"spec": {"parallelism": #}}`, `{"spec": {"parallelism": #, "completions": #}}`,
		`{"spec": {"template": {"spec": {"nodeSelector": {"n": "#"}}}}}`, `/status{"status": {"active": #, "startTime": "2026-01-01T00:00:00Z"}}`}},
	{"/apis/batch/v1/namespaces/NS/cronjobs", "cronjobs/NS", `"spec": {"schedule": "0 0 * * *", "jobTemplate": {"spec": ` + jobSpec + `}}`, []string{
		`{"spec": {"schedule": "# 0 * * *"}}`, `/status{"status": {"lastScheduleTime": "2026-01-0#T00:00:00Z"}}`}},
	{"/apis/policy/v1/namespaces/NS/poddisruptionbudgets", "poddisruptionbudgets/NS", `"spec": {"minAvailable": 1}`, []string{`{"spec": {"minAvailable": null, "maxUnavailable": "#%"}}`}},
	{"/apis/networking.k8s.io/v1/namespaces/NS/ingresses", "ingress/NS", `"spec": {"rules": [{"host": "a.example.com"}]}`, []string{`{"spec": {"rules": [{"host": "h#.example.com"}]}}`}},
	{"/apis/discovery.k8s.io/v1/namespaces/NS/endpointslices", "endpointslices/NS", `"addressType": "IPv4"`, []string{`{"endpoints": [{"addresses": ["10.1.0.#"]}]}`}},
	{"/apis/rbac.authorization.k8s.io/v1/namespaces/NS/rolebindings", "rolebindings/NS", `"roleRef": {"kind": "Role", "name": "r"}`, []string{`{"subjects": [{"kind": "User", "name": "u#"}]}`}},
	{"/apis/storage.k8s.io/v1/storageclasses", "storageclasses", `"provisioner": "p", "allowVolumeExpansion": true`, []string{`{"mountOptions": ["o#"]}`}},
	{"/apis/" + ratchetGroup + "/v1/namespaces/NS/ratchets", ratchetGroup + "/ratchets/NS", `"apiVersion": "` + ratchetGroup + `/v1", "kind": "Ratchet", "spec": {"grows": 0}`, []string{
		`{"spec": {"grows": #}}`, `{"spec": {"free": #}}`, `{"spec": {"free": null}}`, `/status{"status": {"seen": #}}`}},
}

// A Ratchet has a field that its definition lets only grow.
const ratchetGroup = "random.example.com"

// The test plays the controllers, so that nothing else writes. It takes its seed from $HAWSER_KUBE_SEED, if that is set.
func TestKubernetesAcceptsEachChangeOfAnUndo(t *testing.T) {
	p := startAPIServer(t, "secrets")
	seed, err := strconv.ParseUint(os.Getenv("HAWSER_KUBE_SEED"), 10, 64)
	if err != nil {
		seed = uint64(rand.Uint32())
	}
	t.Logf("HAWSER_KUBE_SEED=%d", seed)
	p.create(kubeDefinitions, `{"metadata": {"name": "ratchets.%s"}, "spec": {"group": %[1]q, "scope": "Namespaced", "names": {"plural": "ratchets", "kind": "Ratchet"},
		"versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": {"openAPIV3Schema": {"type": "object", "properties": {
			"status": {"type": "object", "properties": {"seen": {"type": "integer"}}},
			"spec": {"type": "object", "properties": {"free": {"type": "integer"},
				"grows": {"type": "integer", "x-kubernetes-validations": [{"rule": "self >= oldSelf"}]}}}}}}}]}}`, ratchetGroup)
	p.awaitStatus(http.StatusOK, "/apis/"+ratchetGroup+"/v1/ratchets")

	random, changes := rand.New(rand.NewPCG(seed, 0)), map[string]int{}
	for round := 0; round < 30 && !t.Failed(); round++ {
		h := randomHistory{p, random, fmt.Sprint("random-", round)}
		h.checkUndo(h.write(), changes)
	}
	t.Logf("the changes by resource: %v", changes)
	if !t.Failed() && len(changes) < len(editables) {
		t.Errorf("only %d of %d kinds were changed", len(changes), len(editables))
	}
}

// randomHistory has one object of each editable kind, named after its namespace.
type randomHistory struct {
	controlPlane
	random *rand.Rand
	name   string
}

func (h randomHistory) fill(text string) string {
	return strings.NewReplacer("NS", h.name, "#", fmt.Sprint(1+h.random.IntN(4))).Replace(text)
}

func (h randomHistory) path(e editable) string { return h.fill(e.collection + "/NS") }

func (h randomHistory) key(e editable) string { return h.fill("/registry/" + e.directory + "/NS") }

// write creates and edits the objects, and returns the options of an undo of some of the edits.
func (h randomHistory) write() (options []string) {
	h.create(kubeNamespaces, `{"metadata": {"name": %q}}`, h.name)
	h.create(collection("serviceaccounts", h.name), `{"metadata": {"name": "default"}}`)
	for _, e := range editables {
		h.create(h.fill(e.collection), "%s", h.fill(`{"metadata": {"name": "NS"}, `+e.fields+`}`))
		options = append(options, "--match="+h.key(e))
	}
	h.edit(h.random.IntN(4))
	options = append(options, h.now())
	h.edit(1 + h.random.IntN(4))
	if h.random.IntN(4) == 0 {
		options = append(options, fmt.Sprint("--until=", h.revision()))
		h.edit(1)
	}
	return options
}

// edit tries some edits of each object.
func (h randomHistory) edit(count int) {
	for _, e := range editables {
		for range count {
			edits := e.edits
			if h.random.IntN(3) == 0 {
				edits = metadataEdits
			}
			subresource, patch, _ := strings.Cut(h.fill(edits[h.random.IntN(len(edits))]), "{")
			method := http.MethodPatch
			if subresource == "/binding" {
				method = http.MethodPost
			}
			_, _, err := h.server.send(method, h.path(e)+subresource, "{"+patch)
			check(h.t, err)
		}
	}
}

// checkUndo runs an undo, and counts its changes by resource. It puts back each value that the undo has replaced, and
// asks the API server for the same change in a dry run. That must give the very object that the undo wrote.
func (h randomHistory) checkUndo(options []string, changes map[string]int) {
	t, before := h.t, h.revision()
	out, code := h.run(append([]string{"undo", "--yes", "--diff"}, options...)...)
	if code != 0 && code != exitIncomplete {
		t.Fatalf("the undo exits with %d:\n%s", code, out)
	}
	for _, e := range editables {
		stored := func(revision int64) *mvccpb.KeyValue {
			return must(h.store.Get(t.Context(), h.key(e), clientv3.WithRev(revision)))(t).Kvs[0]
		}
		old := stored(before)
		if bytes.Equal(stored(0).Value, old.Value) {
			continue
		}
		changes[e.collection[strings.LastIndexByte(e.collection, '/')+1:]]++
		written := h.object(http.MethodGet, h.path(e), nil)
		restored := must(h.store.Put(t.Context(), h.key(e), string(old.Value)))(t)
		written["metadata"].(map[string]any)["resourceVersion"] = fmt.Sprint(restored.Header.Revision)
		if accepted := h.object(http.MethodPut, h.path(e)+"?dryRun=All", written); !reflect.DeepEqual(accepted, written) {
			t.Errorf("the undo wrote\n%s\nbut the API server makes that\n%s", must(json.Marshal(written))(t), must(json.Marshal(accepted))(t))
		}
	}
}

// object makes a request, and returns the object without the record of who wrote its fields.
func (h randomHistory) object(method, path string, body map[string]any) (o map[string]any) {
	text := ""
	if body != nil {
		text = string(must(json.Marshal(body))(h.t))
	}
	code, answer, err := h.server.send(method, path, text)
	if err != nil || code != http.StatusOK {
		h.t.Fatalf("%s %s: status %d: %v %s", method, path, code, err, answer)
	}
	check(h.t, json.Unmarshal(answer, &o))
	delete(o["metadata"].(map[string]any), "managedFields")
	return o
}
