package kubeobject

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestAStoredObjectGoesBackWithANewGeneration(t *testing.T) {
	value, err := NewReversion(readSample(t, "deployment-scaled"), readSample(t, "deployment"), false).Value()
	const want = "-  generation: 2\n+  generation: 3\n-  replicas: 5\n+  replicas: 3\n"
	if got := changedLines(DiffValues(readSample(t, "deployment-scaled"), value, false)); got != want || err != nil {
		t.Errorf("%v; the changes are:\n%s", err, got)
	}
}

func TestAReversionKeepsTheBytesOfWhatItDoesNotChange(t *testing.T) {
	for _, name := range []string{"claim", "deployment", "secret", "service", "volume"} {
		stored := readSample(t, name)
		if value, err := NewReversion(stored, stored, false).Value(); !bytes.Equal(value, stored) {
			t.Errorf("%s becomes %q: %v", name, value, err)
		}
	}
}

func TestWhatGoesBack(t *testing.T) {
	const stays = "stays"
	scaled := func(replicas int, policy string) string {
		return fmt.Sprintf(`"labels":{}; "spec":{"replicas":%d,"persistentVolumeClaimRetentionPolicy":{"whenScaled":%q}}`, replicas, policy)
	}
	// An object is its metadata and its other fields, around a semicolon. want is also stays, or the fixed paths.
	for _, c := range []struct{ kind, earlier, live, want string }{
		{"v1 Pod", `"labels":{"a":"1"},"finalizers":["f"],"ownerReferences":[{"uid":"gone"}]; "spec":{"containers":[{"image":"a"}]},"status":1`,
			`"labels":{"b":"1"}; "spec":{"nodeName":"n","containers":[{"image":"b"}]},"status":2`,
			`"labels":{"a":"1"}; "spec":{"nodeName":"n","containers":[{"image":"a"}]},"status":2`},
		{"v1 Pod", `; "spec":{"containers":[{"resources":1}]}`, `; "spec":{"containers":[{"resources":2}]}`, "spec.containers"},
		{"v1 PersistentVolumeClaim", `; "spec":{}`, `"annotations":{"pv.kubernetes.io/bind-completed":"yes"}; "spec":{"volumeName":"v"}`, stays},
		{"v1 PersistentVolumeClaim", `; "spec":{"resources":1}`, `; "spec":{"resources":2}`, "spec.resources"},
		{"v1 PersistentVolume", `; "spec":{"persistentVolumeReclaimPolicy":"Delete"}`, `; "spec":{"persistentVolumeReclaimPolicy":"Retain"}`, "spec.persistentVolumeReclaimPolicy"},
		{"apps/v1 StatefulSet", scaled(1, "Delete"), scaled(2, "Delete"), "spec.replicas"},
		{"apps/v1 StatefulSet", scaled(2, "Delete"), scaled(1, "Delete"), scaled(2, "Delete")},
		{"apps/v1 StatefulSet", scaled(1, "Retain"), scaled(2, "Delete"), scaled(1, "Retain")},
		{"apps/v1 StatefulSet", scaled(1, "Delete"), scaled(1, "Retain"), "spec.persistentVolumeClaimRetentionPolicy"},
		{"apps/v1 StatefulSet", scaled(1, "Delete"), strings.Replace(scaled(1, "Delete"), `"replicas"`, `"ordinals":{"start":1},"replicas"`, 1), "spec.ordinals"},
		{"v1 ConfigMap", `; "data":1`, `; "data":2,"immutable":true`, "data immutable"},
		{"v1 Secret", `; "type":"kubernetes.io/service-account-token"`, `; "type":"kubernetes.io/service-account-token","data":1`, stays},
		{"v1 Service", `; "spec":{"ports":[{"nodePort":1}]}`, `; "spec":{"ports":[{"nodePort":2}]}`, "spec.ports"},
		{"v1 Node", `; "spec":{"taints":[{"key":"node.kubernetes.io/not-ready"}]}`, `; "spec":{"podCIDR":"c"}`, stays},
		{"v1 Node", `; "spec":{"taints":[{"key":"node.kubernetes.io/not-ready"}]}`, `; "spec":{"taints":[{"key":"gpu"}]}`, "spec.taints"},
		{"rbac.authorization.k8s.io/v1 ClusterRole", `; "aggregationRule":{}`, `; "aggregationRule":{},"rules":[1]`, stays},
		{"apiextensions.k8s.io/v1 CustomResourceDefinition", `; "spec":{"versions":[1]}`, `; "spec":{"versions":[1,2]}`, "spec.versions"},
		{"novel.k8s.io/v1 Novelty", `; "spec":{"a":1}`, `; "spec":{"a":2}`, "spec.a"},
	} {
		stored := func(text string) []byte {
			apiVersion, kind, _ := strings.Cut(c.kind, " ")
			metadata, fields, _ := strings.Cut(text, ";")
			return fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{%s},%s}`, apiVersion, kind, strings.TrimSuffix(`"uid":"u",`+metadata, ","), fields)
		}
		r := NewReversion(stored(c.live), stored(c.earlier), false)
		if !strings.Contains(c.want, ";") {
			if fixed := strings.Join(r.Fixed(), " "); r.IsEmpty() != (c.want == stays) || !r.IsEmpty() && fixed != c.want {
				t.Errorf("%+v: the fixed fields are %q, and it is empty: %v", c, fixed, r.IsEmpty())
			}
			continue
		}
		value, err := r.Value()
		if err != nil || len(r.Fixed()) > 0 || !json.Valid(value) || !reflect.DeepEqual(versionOf(value).tree, versionOf(stored(c.want)).tree) {
			t.Errorf("%+v gives %s: %v", c, value, err)
		}
	}
}
