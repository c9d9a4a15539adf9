package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"
)

const (
	kubeNamespaces  = "/api/v1/namespaces"
	kubeDefinitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	// The Widgets of shopGroup stay defined. A test deletes the definition of doomedGroup.
	shopGroup, doomedGroup = "shop.example.com", "doomed.example.com"
	shopUsers              = 100
)

// kubeAPIs has the API of each resource that the tests' namespaces hold. A custom resource has its group after a dot.
var kubeAPIs = map[string]string{
	"configmaps": "/api", "endpoints": "/api", "events": "/api", "persistentvolumeclaims": "/api", "pods": "/api",
	"secrets": "/api", "serviceaccounts": "/api", "services": "/api",
	"controllerrevisions": "/apis/apps", "deployments": "/apis/apps", "replicasets": "/apis/apps", "statefulsets": "/apis/apps",
	"replicationcontrollers": "/api", "jobs": "/apis/batch", "cronjobs": "/apis/batch",
	"endpointslices": "/apis/discovery.k8s.io",
	"rolebindings":   "/apis/rbac.authorization.k8s.io", "roles": "/apis/rbac.authorization.k8s.io",
	"widgets." + shopGroup: "/apis/" + shopGroup, "widgets." + doomedGroup: "/apis/" + doomedGroup,
}

func collection(resource, namespace string) string {
	plural, _, _ := strings.Cut(resource, ".")
	return kubeAPIs[resource] + "/v1/namespaces/" + namespace + "/" + plural
}

// addNamespace also waits for the objects that the controllers put into every namespace.
func (p controlPlane) addNamespace(name string) {
	p.create(kubeNamespaces, `{"metadata": {"name": %q}}`, name)
	p.awaitStatus(http.StatusOK, collection("serviceaccounts", name)+"/default")
	p.awaitStatus(http.StatusOK, collection("configmaps", name)+"/kube-root-ca.crt")
}

// workload returns a Deployment or a StatefulSet, with more fields of its spec.
func workload(name string, replicas int, more string) string {
	return fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {"replicas": %d, "selector": {"matchLabels": {"app": %[1]q}},
			"template": {"metadata": {"labels": {"app": %[1]q}}, "spec": {"containers": [{"name": "c", "image": "none"}]}}%[3]s}}`, name, replicas, more)
}

// addService adds a Deployment and a Service for its pods.
func (p controlPlane) addService(namespace, name string, replicas int) {
	p.create(collection("deployments", namespace), "%s", workload(name, replicas, ""))
	p.create(collection("services", namespace), `{"metadata": {"name": %q}, "spec": {"selector": {"app": %[1]q}, "ports": [{"port": 80}]}}`, name)
}

// What addWorkloads leads to.
const workloadPods, workloadClaims, workloadEndpoints = 7, 4, 3

// addWorkloads adds the Deployment and the Service web, the StatefulSet db, which owns its claims, and the
// StatefulSet queue, which does not. It waits until they run.
func (p controlPlane) addWorkloads(namespace string) {
	// Only this namespace's claims ask for the volumes' class.
	storage := fmt.Sprintf(`"storageClassName": %q, "accessModes": ["ReadWriteOnce"]`, namespace)
	p.createMany("/api/v1/persistentvolumes", workloadClaims, func(i int) string {
		return fmt.Sprintf(`{"metadata": {"name": "%s-%d"}, "spec": {%s, "capacity": {"storage": "1Gi"},
			"persistentVolumeReclaimPolicy": "Retain", "csi": {"driver": "none.example.com", "volumeHandle": "%[1]s-%[2]d"}}}`, namespace, i, storage)
	})
	for name, whenDeleted := range map[string]string{"db": "Delete", "queue": "Retain"} {
		p.create(collection("statefulsets", namespace), "%s", workload(name, workloadClaims/2, fmt.Sprintf(`,
			"persistentVolumeClaimRetentionPolicy": {"whenDeleted": %q},
			"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {%s, "resources": {"requests": {"storage": "1Gi"}}}}]`, whenDeleted, storage)))
	}
	p.addService(namespace, "web", workloadEndpoints)
	eventually(p.t, func() error { return p.workloadsRun(namespace) })
}

// workloadsRun checks that the pods of addWorkloads run behind their Service, and that their claims are bound.
func (p controlPlane) workloadsRun(namespace string) error {
	got := map[string]int{}
	for _, resource := range []string{"pods", "persistentvolumeclaims"} {
		for _, o := range p.get(collection(resource, namespace)).Items {
			got[resource+" "+o.Status.Phase]++
		}
	}
	for i := range workloadClaims {
		got["volumes "+p.get(fmt.Sprintf("/api/v1/persistentvolumes/%s-%d", namespace, i)).Status.Phase]++
	}
	for _, slice := range p.get(collection("endpointslices", namespace)).Items {
		got["endpoints"] += len(slice.Endpoints)
	}
	want := map[string]int{"pods Running": workloadPods, "persistentvolumeclaims Bound": workloadClaims, "volumes Bound": workloadClaims, "endpoints": workloadEndpoints}
	if !maps.Equal(got, want) {
		return fmt.Errorf("%s has %v, want %v", namespace, got, want)
	}
	return nil
}

// serves checks the number of ready endpoints in a namespace's EndpointSlices.
func (p controlPlane) serves(namespace string, want int) error {
	ready := 0
	for _, slice := range p.get(collection("endpointslices", namespace)).Items {
		for _, e := range slice.Endpoints {
			if e.Conditions.Ready {
				ready++
			}
		}
	}
	if ready != want {
		return fmt.Errorf("%s has %d ready endpoints, want %d", namespace, ready, want)
	}
	return nil
}

// wantServiceToFollow scales the Deployment of addWorkloads, to see that the controllers still look after it.
func (p controlPlane) wantServiceToFollow(namespace string) {
	must(p.request(http.MethodPut, collection("deployments", namespace)+"/web/scale",
		fmt.Sprintf(`{"metadata": {"name": "web"}, "spec": {"replicas": %d}}`, workloadEndpoints+1)))(p.t)
	eventually(p.t, func() error { return p.serves(namespace, workloadEndpoints+1) })
}

// addWidgets adds custom resources, of which one owns the ConfigMap owned.
func (p controlPlane) addWidgets(namespace, group string) {
	var last kubeResource
	for i := range 5 {
		last = p.create(collection("widgets."+group, namespace), `{"apiVersion": "%s/v1", "kind": "Widget", "metadata": {"name": "w%d"}, "spec": {"size": %[2]d}}`, group, i)
	}
	p.create(collection("configmaps", namespace), `{"metadata": {"name": "owned", "ownerReferences":
		[{"apiVersion": "%s/v1", "kind": "Widget", "name": %q, "uid": %q}]}}`, group, last.Metadata.Name, last.Metadata.UID)
}

func (p controlPlane) addSecrets(namespace string, count, size int) {
	p.createMany(collection("secrets", namespace), count, func(i int) string {
		data := make([]byte, size)
		rand.Read(data)
		return fmt.Sprintf(`{"metadata": {"name": "s%d"}, "data": {"value": %q}}`, i, base64.StdEncoding.EncodeToString(data))
	})
}

// addRoleBindings lets shopUsers users read pods. Only one binding of each user gives that right, so that
// a lost binding cannot hide behind the others.
func (p controlPlane) addRoleBindings(namespace string, count int) {
	for _, resource := range []string{"pods", "services"} {
		p.create(collection("roles", namespace), `{"metadata": {"name": %q}, "rules": [{"apiGroups": [""], "resources": [%[1]q], "verbs": ["get"]}]}`, resource)
	}
	each := count / shopUsers
	p.createMany(collection("rolebindings", namespace), count, func(i int) string {
		role := "services"
		if i%each == 0 {
			role = "pods"
		}
		return fmt.Sprintf(`{"metadata": {"name": "b%04d"}, "roleRef": {"kind": "Role", "name": %q}, "subjects": [{"kind": "User", "name": "user%d"}]}`, i, role, i/each)
	})
}

func (p controlPlane) usersWithAccess(namespace string) (users int) {
	for i := range shopUsers {
		if p.create("/apis/authorization.k8s.io/v1/subjectaccessreviews",
			`{"spec": {"user": "user%d", "resourceAttributes": {"namespace": %q, "verb": "get", "resource": "pods"}}}`, i, namespace).Status.Allowed {
			users++
		}
	}
	return users
}

// startNeighbor adds a namespace whose ConfigMaps have names like that of another, and keeps creating, updating
// and deleting them. The result stops that, and checks that each key is at the revision of its last write.
func (p controlPlane) startNeighbor(namespace, like string) (wantUntouched func()) {
	p.addNamespace(namespace)
	path := collection("configmaps", namespace)
	p.create(path, "%s", configMap(like, "", "constant"))
	stored := func() map[string]string {
		revisions := map[string]string{}
		for _, kv := range p.keysOf(namespace, 0) {
			revisions[string(kv.Key)] = fmt.Sprint(kv.ModRevision)
		}
		return revisions
	}
	want := stored()
	stop := repeat(p.t, 200*time.Millisecond, func(_ context.Context, i int) (err error) {
		name := fmt.Sprint(like, "-", i%10)
		key, o := "/registry/configmaps/"+namespace+"/"+name, kubeResource{}
		switch version, exists := want[key]; {
		case !exists:
			o, err = p.request(http.MethodPost, path, configMap(name, "", "first"))
		case i%7 == 0:
			delete(want, key)
			_, err = p.request(http.MethodDelete, path+"/"+name, fmt.Sprintf(`{"preconditions": {"resourceVersion": %q}}`, version))
			return err
		default:
			o, err = p.request(http.MethodPut, path+"/"+name, configMap(name, version, fmt.Sprint(i)))
		}
		want[key] = o.Metadata.ResourceVersion
		return err
	})
	return func() {
		stop()
		if got := stored(); !maps.Equal(got, want) {
			p.t.Errorf("the keys of %s have the revisions\n%v, want\n%v", namespace, got, want)
		}
	}
}

// awaitEncryption returns when the API server encrypts the Secrets that it writes.
func (p controlPlane) awaitEncryption() {
	path, pace := collection("secrets", "default"), time.Tick(time.Second)
	eventually(p.t, func() error {
		<-pace
		p.create(path, `{"metadata": {"name": "probe"}}`)
		defer p.delete(path + "/probe")
		if value := must(p.store.Get(p.t.Context(), "/registry/secrets/default/probe"))(p.t).Kvs[0].Value; !bytes.HasPrefix(value, []byte("k8s:enc:aescbc:")) {
			return fmt.Errorf("a Secret is stored as %q", value)
		}
		return nil
	})
}
