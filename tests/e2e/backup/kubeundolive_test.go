package backup

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

// exitIncomplete is the exit code of an undo that leaves something out.
const exitIncomplete = 7

// runInNamespaces runs cases at the same time, each in a new namespace of its name.
func (p controlPlane) runInNamespaces(cases map[string]func(p controlPlane, namespace string)) {
	var running sync.WaitGroup
	for name, test := range cases {
		running.Go(func() {
			p.t.Run(name, func(t *testing.T) {
				p.in(t).addNamespace(name)
				test(p.in(t), name)
			})
		})
	}
	running.Wait()
}

// The controllers have the name that they have in k3s.
func TestKubernetesKeepsItsWorkThroughAnUndo(t *testing.T) {
	p := startAPIServer(t, "secrets")
	p.startControllers("k3s")
	p.runInNamespaces(map[string]func(controlPlane, string){
		"redeployed": undoARedeployedNamespace,
		"claim":      undoTheCreationOfAClaim,
		"job":        func(p controlPlane, namespace string) { undoAFinishedJob(p, namespace, func() {}) },
		"cronjob":    undoTheRunOfACronJob,
		"version":    undoAfterADefinitionHasChanged,
		"endpoints":  func(p controlPlane, namespace string) { undoASecondPod(p, namespace) },
		"bound":      undoToBeforeABinding,
		"webhook":    undoANamespaceThatOwnedAWebhook,
		"replicated": undoAPodOfAReplicationController,
		"rollout":    undoARollout,
		"unfinished": undoANamespaceWithARunningJob,
		"evicted":    undoTheEvictionOfAJobsPod,
	})
	p.runInNamespaces(map[string]func(controlPlane, string){
		"backups": func(p controlPlane, namespace string) { undoAFinishedJob(p, namespace, p.compactBackedUp) },
	})
}

func TestKubernetesEncryptsAllBeforeAnUndo(t *testing.T) {
	p := startAPIServer(t, allResources)
	p.startControllers("kube-controller-manager")
	p.runInNamespaces(map[string]func(controlPlane, string){
		"endpoints": func(p controlPlane, namespace string) { undoASecondPod(p, namespace, "--allow-encrypted-objects") },
		"secret":    undoASecretThatWasMadeAnew,
	})
}

// expectUndo runs an undo, and checks its exit code and that its output matches a pattern. The test goes on in any case.
func (p controlPlane) expectUndo(wantCode int, pattern string, args ...string) string {
	p.t.Helper()
	out, code := p.run(append([]string{"undo", "--yes"}, args...)...)
	if code != wantCode || !regexp.MustCompile("(?s)"+pattern).MatchString(out) {
		p.t.Errorf("hawser undo %q exits with %d, want %d and %q in:\n%s", args, code, wantCode, pattern, out)
	}
	return out
}

// now returns the option of an undo that goes back to the present.
func (p controlPlane) now() string { return fmt.Sprint("--to=", p.revision()) }

// await waits until the object at a path meets a condition.
func (p controlPlane) await(path string, condition func(kubeResource) bool) (o kubeResource) {
	p.t.Helper()
	eventually(p.t, func() (err error) {
		o, err = p.request(http.MethodGet, path, "")
		if err == nil && !condition(o) {
			err = fmt.Errorf("%s is %+v", path, o)
		}
		return err
	})
	return o
}

func inPhase(phase string) func(kubeResource) bool {
	return func(o kubeResource) bool { return o.Status.Phase == phase }
}

func oneRuns(list kubeResource) bool {
	return len(list.Items) == 1 && list.Items[0].Status.Phase == "Running"
}

// wantAlive checks that the object at a path is still a certain one, and is not being deleted.
func (p controlPlane) wantAlive(path string, was kubeResource) {
	p.t.Helper()
	if is := p.get(path).Metadata; is.UID != was.Metadata.UID || is.DeletionTimestamp != "" {
		p.t.Errorf("%s was %s, and is %+v", path, was.Metadata.UID, is)
	}
}

// addPod adds a Pod of the app web, with more fields of its spec.
func (p controlPlane) addPod(namespace, name, more string) kubeResource {
	return p.create(collection("pods", namespace), `{"metadata": {"name": %q, "labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "none"}]%s}}`, name, more)
}

// addVolume adds a volume that Kubernetes erases with its claim, the claim data, and a Pod that uses it. The result
// checks that the three are as they were.
func (p controlPlane) addVolume(namespace, name string) (wantIntact func()) {
	storage := fmt.Sprintf(`"storageClassName": %q, "accessModes": ["ReadWriteOnce"]`, name)
	p.create("/api/v1/persistentvolumes", `{"metadata": {"name": %q}, "spec": {%s, "capacity": {"storage": "1Gi"},
		"persistentVolumeReclaimPolicy": "Delete", "csi": {"driver": "none.example.com", "volumeHandle": %[1]q}}}`, name, storage)
	claims := collection("persistentvolumeclaims", namespace)
	p.create(claims, `{"metadata": {"name": "data"}, "spec": {%s, "resources": {"requests": {"storage": "1Gi"}}}}`, storage)
	pod := p.addPod(namespace, "db", `, "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]`)
	claim := p.await(claims+"/data", inPhase("Bound"))
	return func() {
		p.wantAlive(claims+"/data", claim)
		p.wantAlive(collection("pods", namespace)+"/db", pod)
		if phase := p.get("/api/v1/persistentvolumes/" + name).Status.Phase; phase != "Bound" {
			p.t.Errorf("the volume is %s", phase)
		}
	}
}

func undoARedeployedNamespace(p controlPlane, namespace string) {
	p.addVolume(namespace, "old")
	settings := p.create(collection("configmaps", namespace), "%s", configMap("settings", "", "only here"))
	to := p.now()
	p.deleteNamespace(namespace)
	p.addNamespace(namespace)
	wantIntact := p.addVolume(namespace, "new")
	p.expectUndo(exitIncomplete, "kubectl delete persistentvolumeclaims/data --namespace "+namespace, "--namespace="+namespace, to)
	wantIntact()
	p.wantAlive(collection("configmaps", namespace)+"/settings", settings)
}

func undoTheCreationOfAClaim(p controlPlane, namespace string) {
	to := p.now()
	wantIntact := p.addVolume(namespace, "used")
	p.expectUndo(exitIncomplete, "kubectl delete persistentvolumeclaims/data", "/registry/persistentvolumeclaims/"+namespace+"/data", to)
	wantIntact()
}

const jobSpec = `{"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "none"}]}}}`

// finishAndDeleteJob lets the only Job of a namespace succeed, and deletes it with its Pod.
func (p controlPlane) finishAndDeleteJob(namespace string) {
	pods, jobs := collection("pods", namespace), collection("jobs", namespace)
	p.patch(pods+"/"+p.await(pods, oneRuns).Items[0].Metadata.Name+"/status", `{"status": {"phase": "Succeeded"}}`)
	p.await(jobs, func(list kubeResource) bool { return list.Items[0].Status.CompletionTime != "" })
	p.delete(jobs + "?propagationPolicy=Background")
	p.awaitEmpty(namespace, "jobs", "pods")
}

func undoAFinishedJob(p controlPlane, namespace string, beforeUndo func()) {
	pods, jobs := collection("pods", namespace), collection("jobs", namespace)
	p.create(jobs, `{"metadata": {"name": "pay"}, "spec": %s}`, jobSpec)
	p.await(pods, oneRuns)
	to := p.now()
	p.finishAndDeleteJob(namespace)
	beforeUndo()
	p.undo("--namespace="+namespace, to)
	if job, left := p.get(jobs+"/pay"), p.get(pods).Items; job.Status.CompletionTime == "" || len(left) != 1 || left[0].Status.Phase != "Succeeded" {
		p.t.Errorf("the Job is %+v, and its Pods are %+v", job.Status, left)
	}
}

// Kubernetes deletes the Pod first, and the Job may not retry.
func undoANamespaceWithARunningJob(p controlPlane, namespace string) {
	pods, jobs := collection("pods", namespace), collection("jobs", namespace)
	p.create(jobs, `{"metadata": {"name": "pay"}, "spec": {"backoffLimit": 0, %s}`, jobSpec[1:])
	pod := pods + "/" + p.await(pods, oneRuns).Items[0].Metadata.Name
	to := p.now()
	p.deleteNamespace(namespace)
	p.undo("--namespace="+namespace, to)
	p.patch(pod+"/status", `{"status": {"phase": "Succeeded"}}`)
	p.await(jobs+"/pay", func(job kubeResource) bool { return job.Status.CompletionTime != "" })
}

func undoTheEvictionOfAJobsPod(p controlPlane, namespace string) {
	pods := collection("pods", namespace)
	p.create(collection("jobs", namespace), `{"metadata": {"name": "pay"}, "spec": %s}`, jobSpec)
	evicted := pods + "/" + p.await(pods, oneRuns).Items[0].Metadata.Name
	to := p.now()
	p.delete(evicted)
	p.awaitStatus(http.StatusNotFound, evicted)
	p.finishAndDeleteJob(namespace)
	p.expectUndo(exitIncomplete, `Job "pay" has finished`, "--namespace="+namespace, to)
	p.awaitStatus(http.StatusNotFound, evicted)
}

// The CronJob runs once a year, and is told that it has missed a run.
func undoTheRunOfACronJob(p controlPlane, namespace string) {
	path := collection("cronjobs", namespace)
	p.create(path, `{"metadata": {"name": "pay"}, "spec": {"schedule": "0 0 1 1 *", "jobTemplate": {"spec": %s}}}`, jobSpec)
	path += "/pay"
	due := p.patch(path+"/status", `{"status": {"lastScheduleTime": %q}}`, time.Now().AddDate(-1, 0, -2).Format(time.RFC3339))
	ran := p.await(path, func(o kubeResource) bool { return o.Status.LastScheduleTime != due.Status.LastScheduleTime })
	p.finishAndDeleteJob(namespace)
	p.patch(path, `{"spec": {"concurrencyPolicy": "Forbid"}}`)
	p.expectUndo(0, "changed: 1", "--prefix=/registry/cronjobs/"+namespace+"/", "--to="+due.Metadata.ResourceVersion)
	if is, jobs := p.get(path), p.get(collection("jobs", namespace)).Items; is.Status.LastScheduleTime != ran.Status.LastScheduleTime || len(jobs) > 0 {
		p.t.Errorf("the CronJob has %+v, and %d Jobs", is.Status, len(jobs))
	}
}

func undoAfterADefinitionHasChanged(p controlPlane, namespace string) {
	const group, definition = "changed.example.com", kubeDefinitions + "/gadgets.changed.example.com"
	version := func(name string, stored bool) string {
		return fmt.Sprintf(`{"name": %q, "served": true, "storage": %v, "schema": {"openAPIV3Schema": {"type": "object"}}}`, name, stored)
	}
	p.create(kubeDefinitions, `{"metadata": {"name": "gadgets.%s"}, "spec": {"group": %[1]q, "scope": "Namespaced",
		"names": {"plural": "gadgets", "kind": "Gadget"}, "versions": [%s, %s]}}`, group, version("v1", true), version("v2", false))
	gadgets := "/apis/" + group + "/v2/namespaces/" + namespace + "/gadgets"
	p.awaitStatus(http.StatusOK, gadgets)
	p.create(gadgets, `{"apiVersion": "%s/v2", "kind": "Gadget", "metadata": {"name": "g"}}`, group)
	to := p.now()
	p.delete(gadgets + "/g")
	p.patch(definition, `{"spec": {"versions": [%s, %s]}}`, version("v1", false), version("v2", true))
	p.patch(definition+"/status", `{"status": {"storedVersions": ["v2"]}}`)
	p.patch(definition, `{"spec": {"versions": [%s]}}`, version("v2", true))
	p.awaitStatus(http.StatusNotFound, "/apis/"+group+"/v1/gadgets")
	p.awaitStatus(http.StatusOK, gadgets)
	p.expectUndo(exitIncomplete, `no longer stores version "v1"`, "--namespace="+namespace, to)
	p.await(gadgets, func(list kubeResource) bool { return len(list.Items) == 0 })
}

func undoASecondPod(p controlPlane, namespace string, flags ...string) {
	p.create(collection("services", namespace), `{"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}`)
	addPod := func(name string, wantEndpoints int) {
		p.addPod(namespace, name, "")
		eventually(p.t, func() error { return p.serves(namespace, wantEndpoints) })
	}
	addPod("first", 1)
	to := p.now()
	addPod("second", 2)
	p.expectUndo(exitIncomplete, "kubectl delete pods/second --namespace "+namespace, append(flags, "--namespace="+namespace, to)...)
	p.delete(collection("pods", namespace) + "?fieldSelector=metadata.name=second")
	p.awaitStatus(http.StatusNotFound, collection("pods", namespace)+"/second")
	addPod("third", 2)
	addPod("fourth", 3)
}

func undoToBeforeABinding(p controlPlane, namespace string) {
	created, path := p.addPod(namespace, "p", ""), collection("pods", namespace)+"/p"
	p.await(path, inPhase("Running"))
	p.patch(path, `{"metadata": {"labels": {"app": "wrong"}}}`)
	out := p.expectUndo(0, "changed: 1", "--namespace="+namespace, "--diff", "--to="+created.Metadata.ResourceVersion)
	// The diff would show a loss even if the test's scheduler has bound the Pod again by now.
	is := p.get(path)
	if is.Spec.NodeName != "node" || is.Status.Phase != "Running" || string(is.Metadata.Labels) != `{"app":"web"}` || strings.Contains(out, "nodeName") {
		p.t.Errorf("the Pod is %+v after:\n%s", is, out)
	}
}

func ownedBy(kind string, owner kubeResource) string {
	return fmt.Sprintf(`"ownerReferences": [{"apiVersion": "v1", "kind": %q, "name": %q, "uid": %q}]`, kind, owner.Metadata.Name, owner.Metadata.UID)
}

func undoANamespaceThatOwnedAWebhook(p controlPlane, namespace string) {
	const webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
	webhook := p.create(webhooks, `{"metadata": {"name": "policy", %s}}`, ownedBy("Namespace", p.get(kubeNamespaces+"/"+namespace)))
	to := p.now()
	p.deleteNamespace(namespace)
	p.awaitStatus(http.StatusNotFound, webhooks+"/policy")
	out := p.expectUndo(0, "validatingwebhookconfigurations/policy", "--namespace="+namespace, to)
	if command := regexp.MustCompile(`afterwards: hawser undo (.*) --endpoints`).FindStringSubmatch(out); command != nil {
		p.undo(strings.Fields(command[1])...)
	}
	p.wantAlive(webhooks+"/policy", webhook)
}

func undoAPodOfAReplicationController(p controlPlane, namespace string) {
	pods := collection("pods", namespace)
	p.create(collection("replicationcontrollers", namespace), `{"metadata": {"name": "web"}, "spec": {"replicas": 1,
		"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "none"}]}}}}`)
	name := p.await(pods, oneRuns).Items[0].Metadata.Name
	to := p.now()
	p.delete(pods + "/" + name)
	p.awaitStatus(http.StatusNotFound, pods+"/"+name)
	p.expectUndo(0, "created: 1", "/registry/pods/"+namespace+"/"+name, to)
}

// The undo changes the Deployment, and its controller does the rest.
func undoARollout(p controlPlane, namespace string) {
	pods := collection("pods", namespace)
	p.addService(namespace, "web", 1)
	good := string(p.await(pods, oneRuns).Items[0].Metadata.Labels)
	to := p.now()
	p.patch(collection("deployments", namespace)+"/web", `{"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "bad"}]}}}}`)
	p.await(pods, func(list kubeResource) bool { return oneRuns(list) && string(list.Items[0].Metadata.Labels) != good })
	p.expectUndo(0, "changed: 1", "--namespace="+namespace, to)
	p.await(pods, func(list kubeResource) bool { return oneRuns(list) && string(list.Items[0].Metadata.Labels) == good })
	p.wantServiceToFollow(namespace)
}

func undoASecretThatWasMadeAnew(p controlPlane, namespace string) {
	owners, secrets := collection("configmaps", namespace), collection("secrets", namespace)
	deploy := func() kubeResource {
		owner := p.create(owners, "%s", configMap("owner", "", ""))
		return p.create(secrets, `{"metadata": {"name": "s", %s}}`, ownedBy("ConfigMap", owner))
	}
	deploy()
	to := p.now()
	p.delete(owners + "/owner")
	p.awaitStatus(http.StatusNotFound, secrets+"/s")
	secret := deploy()
	for _, flags := range [][]string{nil, {"--allow-encrypted-objects"}} {
		p.expectUndo(exitIncomplete, "kubectl delete secrets/s ", append(flags, "/registry/secrets/"+namespace+"/s", to)...)
		p.wantAlive(secrets+"/s", secret)
	}
}
