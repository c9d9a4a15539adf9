package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// newKubeRig has the namespace shop.
func newKubeRig(t *testing.T) *undoRig {
	r := newUndoRig(t, testcluster.Options{})
	r.store(storedObject("namespaces", "Namespace", "", "shop"))
	return r
}

// withFields returns an object in JSON, with more fields.
func (o stored) withFields(fields string) string {
	return strings.TrimSuffix(string(kubevalue.JSON(o.Object, o.payload)), "}\n") + "," + fields + "}\n"
}

// anew returns another object with the same key.
func (o stored) anew() stored {
	o.UID += "-anew"
	return o
}

func TestOnlyAStandInThatHoldsNothingButDataIsReplaced(t *testing.T) {
	r := newKubeRig(t)
	operator := storedObject("deployments", "Deployment", "shop", "operator")
	password, account := storedObject("secrets", "Secret", "shop", "password", operator), storedObject("serviceaccounts", "ServiceAccount", "shop", "default")
	set, pod := storedObject("statefulsets", "StatefulSet", "shop", "db", operator), storedObject("pods", "Pod", "shop", "p", operator)
	claim, byHand := storedObject("persistentvolumeclaims", "PersistentVolumeClaim", "shop", "data", operator), storedObject("secrets", "Secret", "shop", "by-hand")
	edited, finalized := storedObject("configmaps", "ConfigMap", "shop", "kube-root-ca.crt"), storedObject("configmaps", "ConfigMap", "shop", "held", operator)
	all := []stored{password, account, set, pod, claim, byHand, edited, finalized}
	r.store(operator)
	to := r.store(all...)
	for _, o := range all {
		r.del(o.key)
		r.store(o.anew())
	}
	r.put(claim.key, claim.anew().withFields(`"spec":{"volumeName":"new"}`))
	r.beginDeletion(byHand.anew())
	r.store(edited.anew())
	r.put(finalized.key, strings.Replace(finalized.anew().withFields(`"data":{}`), `"metadata":{`, `"metadata":{"finalizers":["f"],`, 1))
	want := r.values("/")
	want[password.key], want[account.key] = password.value(), account.value()
	r.expect(exitPrecondition, `keep [^\n]*/pods/shop/p.*delete persistentvolumeclaims/data .*delete secrets/by-hand .*delete statefulsets/db --namespace shop `,
		"undo", "--prefix", "/", "--to", to, "--yes")
	r.wantValues("/", want)
	r.expect(exitPrecondition, "delete persistentvolumeclaims/data ", "undo", claim.key, "--to", to, "--resume", "--yes")
	r.wantValues("/", want)
}

func TestAnObjectComesBackAsItLastWasHoweverItIsSelected(t *testing.T) {
	r, dir := newKubeRig(t), t.TempDir()
	for i := range 6 {
		job := storedObject("jobs", "Job", "shop", fmt.Sprint(i))
		to := r.store(job)
		job.payload = "complete"
		r.store(job)
		r.beginDeletion(job)
		deleted := r.del(job.key)
		args := [][]any{{"--to", to}, {"--to", to, "--until", deleted}, {"--to", to, "--deleted-only"}}[i%3]
		if i >= 3 {
			r.expect(0, "", "backup", "create", dir)
			r.compact()
			r.expect(0, "", "backup", "create", dir)
			args = append(args, "--backups", dir)
		}
		r.undo(append(args, job.key)...)
		r.wantValues(job.key, map[string]string{job.key: job.value()})
	}
}

// One Job completes before Kubernetes begins to empty the namespace. The other fails because its Pod is deleted.
func TestWhatEmptyingANamespaceDoesToAnObjectDoesNotComeBack(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	namespace := storedObject("namespaces", "Namespace", "", "shop")
	completes, fails := storedObject("jobs", "Job", "shop", "completes"), storedObject("jobs", "Job", "shop", "fails")
	pod := storedObject("pods", "Pod", "shop", "p", fails)
	to := r.store(namespace, completes, fails, pod)
	completes.payload = "complete"
	want := r.values("/")
	want[completes.key] = completes.value()
	fails.payload = "failed"
	for _, selection := range []string{"--namespace=shop", "--namespace=shop", "--prefix=/"} {
		r.beginDeletion(namespace)
		r.store(completes)
		r.beginDeletion(pod)
		r.store(fails)
		for _, o := range []stored{pod, completes, fails, namespace} {
			r.del(o.key)
		}
		r.undo(selection, "--to", to)
		r.wantValues("/", want)
	}
}

// The key was put again and deleted on purpose, in revisions that no backup has.
func TestAGapInTheHistoryIsAnError(t *testing.T) {
	r, dir := newKubeRig(t), t.TempDir()
	job := storedObject("jobs", "Job", "shop", "j")
	r.store(job)
	r.put("/app/k", "v")
	mistake := r.del("/app/k")
	r.expect(0, "", "backup", "create", dir)
	r.put("/app/k", "again")
	r.del("/app/k")
	r.del(job.key)
	r.compact()
	want := r.values("/")
	r.expect(exitNotFound, "unknown which keys were deleted.*are compacted", "undo", "/app/k", "--revision", mistake, "--backups", dir, "--yes")
	r.expect(exitNotFound, "are compacted", "undo", job.key, "--to", mistake, "--backups", dir, "--yes")
	r.wantValues("/", want)
}

func TestACustomResourceChangesOnlyIfItsDefinitionSurelyAcceptsThat(t *testing.T) {
	r, widget := newKubeRig(t), storedObject("example.com/widgets", "Widget", "shop", "w")
	const schema = `{"properties":{"spec":{"properties":{"grows":{"x-kubernetes-validations":[{"rule":"self >= oldSelf"}]}}}}}`
	r.defineWidgets(schema)
	to := r.put(widget.key, widget.withFields(`"spec":{"free":1,"grows":1}`))
	want := r.values(widget.key)
	r.put(widget.key, widget.withFields(`"spec":{"free":2,"grows":1}`))
	r.defineWidgets(schema)
	r.undo(widget.key, "--to", to)
	r.wantValues(widget.key, want)

	wantRefused := func(reason string) {
		t.Helper()
		want := r.values(widget.key)
		r.expect(exitPrecondition, "kubectl edit widgets.example.com/w --namespace shop .*"+reason, "undo", widget.key, "--to", to, "--yes")
		r.wantValues(widget.key, want)
	}
	r.put(widget.key, widget.withFields(`"spec":{"free":1,"grows":2}`))
	wantRefused("spec.grows")
	r.defineWidgets(`{"required":["other"]}`)
	wantRefused("spec.grows")
	widget.APIVersion = "example.com/v2"
	r.store(widget)
	wantRefused("another version")
}

func TestAnEncryptedLiveObjectStaysUnlessItOnlyHoldsData(t *testing.T) {
	r, pod, system := newKubeRig(t), storedObject("pods", "Pod", "shop", "p"), storedObject("namespaces", "Namespace", "", "kube-system")
	pod.key, system.key = "/kubernetes.io/pods/shop/p", "/kubernetes.io/namespaces/kube-system"
	r.store(system)
	to := r.put(pod.key, string(kubevalue.Encrypted(pod.Object, "pending")))
	r.put(pod.key, string(kubevalue.Encrypted(pod.Object, "bound")))
	want := r.values("/")
	r.expect(exitPrecondition, "kubectl edit pods/p --namespace shop .*encrypted", "undo", "--prefix", "/", "--to", to, "--yes", "--allow-encrypted-objects")
	r.wantValues("/", want)
}

// Plaintext from before the Secret was written only shows that encryption is new.
func TestAnEncryptedObjectStaysAwayOnceEncryptionHasEnded(t *testing.T) {
	r, secret, plain := newKubeRig(t), storedObject("secrets", "Secret", "shop", "s"), storedObject("secrets", "Secret", "shop", "plain")
	r.store(plain)
	r.put(secret.key, string(kubevalue.Encrypted(secret.Object, "")))
	r.expect(0, "created: 1", "undo", secret.key, "--revision", r.del(secret.key), "--yes", "--allow-encrypted-objects")
	deleted := r.del(secret.key)
	r.store(plain)
	r.expect(exitPrecondition, "may have dropped that key", "undo", secret.key, "--revision", deleted, "--yes", "--allow-encrypted-objects")
	r.wantValues(secret.key, map[string]string{})
}

// Calico, for one, keeps such JSON in a store without an API server.
func TestAnotherProgramsObjectsArePlainKeys(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	pool := func(name string) (key, value string) {
		return "/calico/v3/projectcalico.org/ippools/" + name, string(kubevalue.JSON(kube.Object{APIVersion: "projectcalico.org/v3", Kind: "IPPool", Name: name, UID: name}, ""))
	}
	key, value := pool("old")
	to := r.put(key, value)
	r.del(key)
	r.put(pool("new"))
	r.undo("--prefix", "/", "--to", to)
	r.wantValues("/", map[string]string{key: value})
}

func TestHistoryHidesACopyOfASecretInAnAnnotation(t *testing.T) {
	r, secret := newKubeRig(t), storedObject("secrets", "Secret", "shop", "s")
	secret.payload = "H4sIAAAAcompressed"
	r.store(secret)
	for _, flag := range []string{"--values", "--diff"} {
		if out := r.expect(0, "", "history", secret.key, flag); strings.Contains(out, secret.payload) {
			t.Errorf("%s shows:\n%s", flag, out)
		}
	}
	r.expect(0, secret.payload, "history", secret.key, "--values", "--show-secrets")
}
