package backup

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// All cases share one control plane. Each ends by watching the controllers for a minute, so the small cases
// run during the minutes of the large ones.
func TestKubernetesSeesAnUndo(t *testing.T) {
	p := startAPIServer(t, "secrets", shopGroup, doomedGroup)
	p.startControllers("kube-controller-manager")
	p.addNamespace("shop")
	p.addWorkloads("shop")
	p.addWidgets("shop", shopGroup)
	p.addSecrets("shop", 60, 100_000)
	p.addRoleBindings("shop", 3000)
	informers := p.startInformers("shop", 20)
	p.encrypt(true) // Only the last case writes Secrets from here on.

	// round starts the small cases when the large one's undo is over, so that they do not add to its duration.
	round := func(name string, fromBackups bool, small map[string]func(controlPlane)) {
		var running sync.WaitGroup
		startSmall := sync.OnceFunc(func() {
			for name, test := range small {
				running.Go(func() { t.Run(name, func(t *testing.T) { test(p.in(t)) }) })
			}
		})
		t.Run(name, func(t *testing.T) { undoTheShop(p.in(t), informers, fromBackups, startSmall) })
		startSmall()
		running.Wait()
	}
	round("shop", false, map[string]func(controlPlane){
		"pattern":     func(p controlPlane) { undoWorkloads(p, "pattern", "--match=/registry/*/pattern/*") },
		"prefixes":    undoWorkloadsByPrefixes,
		"definition":  undoADefinition,
		"services":    undoManyServices,
		"revision":    undoTheLastDelete,
		"terminating": undoWhileTerminating,
	})
	round("backups", true, map[string]func(controlPlane){"encrypted": undoEncryptedSecrets})
}

func (p controlPlane) deleteNamespace(name string) {
	p.delete(kubeNamespaces + "/" + name)
	p.awaitStatus(http.StatusNotFound, kubeNamespaces+"/"+name)
}

// undoTheShop deletes the namespace shop and brings it back with one command, after which it calls undone.
func undoTheShop(p controlPlane, informers kubeInformers, fromBackups bool, undone func()) {
	t := p.t
	neighbor := "shop-2"
	if fromBackups {
		neighbor = "workshop"
	}
	wantUntouched := p.startNeighbor(neighbor, "shop")
	check(t, p.workloadsRun("shop"))
	before := p.inventory("shop")
	eventually(t, func() error { return haveAll(informers(t), before) })

	p.deleteNamespace("shop")
	eventually(t, func() error { return haveAll(informers(t), kubeInventory{}) })
	if users := p.usersWithAccess("shop"); users != 0 {
		t.Fatalf("%d users have access without the namespace", users)
	}
	if fromBackups {
		p.compactBackedUp()
		if _, err := p.store.Get(t.Context(), "/", clientv3.WithRev(before.revision)); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Fatalf("a read from before the deletion: %v", err)
		}
	}
	idle := informers(t)
	p.undo("--namespace=shop", before.to())
	undone()

	p.wantBack(before)
	if users := p.usersWithAccess("shop"); users != shopUsers {
		t.Errorf("%d of %d users have access", users, shopUsers)
	}
	states, cuts, lists := informers(t), 0, 0
	for i, s := range states {
		cuts, lists = cuts+s.Cuts-idle[i].Cuts, lists+s.Lists-idle[i].Lists
	}
	// Not every informer is cut, because one whose watch has expired gets its objects by a list.
	if cuts < len(states) {
		t.Errorf("%d informers were cut only %d times", len(states), cuts)
	}
	t.Logf("%d objects; the informers were cut %d times and listed %d times", len(before.objects), cuts, lists)
	wantUntouched()
	check(t, errors.Join(haveAll(states, before), p.workloadsRun("shop")))
}

// undoWorkloads deletes a Deployment and two StatefulSets. The garbage collector then remembers that these
// owners are absent.
func undoWorkloads(p controlPlane, namespace string, selection ...string) {
	p.addNamespace(namespace)
	p.addWorkloads(namespace)
	before := p.inventory(namespace)
	p.delete(collection("deployments", namespace))
	p.delete(collection("statefulsets", namespace))
	p.awaitEmpty(namespace, "pods", "replicasets", "controllerrevisions")
	for _, claim := range []string{"/data-db-0", "/data-db-1"} {
		p.awaitStatus(http.StatusNotFound, collection("persistentvolumeclaims", namespace)+claim)
	}
	p.undo(append(selection, before.to())...)
	p.wantBack(before)
	check(p.t, p.workloadsRun(namespace))
	p.wantServiceToFollow(namespace)
}

func undoWorkloadsByPrefixes(p controlPlane) {
	var selection []string
	for _, resource := range []string{"controllerrevisions", "deployments", "persistentvolumeclaims", "pods", "replicasets", "statefulsets"} {
		selection = append(selection, "--prefix=/registry/"+resource+"/prefixes/")
	}
	undoWorkloads(p.fromAfar(), "prefixes", selection...)
}

// undoManyServices gives the controllers many chances to be quicker than the undo.
func undoManyServices(p controlPlane) {
	const namespace, services = "many", 20
	p.addNamespace(namespace)
	for i := range services {
		p.addService(namespace, fmt.Sprint("s", i), 1)
	}
	eventually(p.t, func() error { return p.serves(namespace, services) })
	before := p.inventory(namespace)
	p.deleteNamespace(namespace)
	p.undo("--namespace="+namespace, before.to())
	p.wantBack(before)
	check(p.t, p.serves(namespace, services))
}

// undoADefinition brings back a definition, its custom resources, and the ConfigMap that one of them owned.
func undoADefinition(p controlPlane) {
	const namespace, definition = "definition", kubeDefinitions + "/widgets." + doomedGroup
	p.addNamespace(namespace)
	p.addWidgets(namespace, doomedGroup)
	before, uid := p.inventory(namespace), p.get(definition).Metadata.UID
	p.delete(definition)
	p.awaitStatus(http.StatusNotFound, definition)
	p.awaitStatus(http.StatusNotFound, collection("configmaps", namespace)+"/owned")
	p.undo("--prefix=/registry/apiextensions.k8s.io/customresourcedefinitions/widgets."+doomedGroup,
		"--prefix=/registry/"+doomedGroup+"/", "--prefix=/registry/configmaps/"+namespace+"/", before.to())
	p.wantBack(before)
	if is := p.get(definition).Metadata; is.UID != uid || is.DeletionTimestamp != "" {
		p.t.Errorf("the definition %s has become %+v", uid, is)
	}
}

// undoTheLastDelete undoes only the revision that removed a namespace, which by then was terminating and empty.
func undoTheLastDelete(p controlPlane) {
	const namespace, key = "revision", "/registry/namespaces/revision"
	p.addNamespace(namespace)
	before := p.inventory(namespace)
	deletes := p.store.Watch(p.t.Context(), key, clientv3.WithRev(before.revision), clientv3.WithFilterPut())
	p.deleteNamespace(namespace)
	p.undo("--prefix=/registry/", fmt.Sprint("--revision=", deadline.Receive(p.t, deletes).Events[0].Kv.ModRevision))
	if phase := p.get(kubeNamespaces + "/" + namespace).Status.Phase; phase != "Active" {
		p.t.Fatalf("the namespace is %s", phase)
	}

	// The controllers fill the namespace anew.
	for name, path := range map[string]string{"serviceaccounts": "/default", "configmaps": "/kube-root-ca.crt"} {
		p.awaitStatus(http.StatusOK, collection(name, namespace)+path)
		before.objects[name+path] = p.get(collection(name, namespace) + path)
	}
	p.wantBack(before)
}

// undoWhileTerminating undoes a deletion that a finalizer holds up, while the namespace controller keeps trying.
func undoWhileTerminating(p controlPlane) {
	const namespace = "terminating"
	p.addNamespace(namespace)
	p.addWorkloads(namespace)
	p.create(collection("configmaps", namespace), `{"metadata": {"name": "held", "finalizers": ["example.com/hold"]}}`)
	before := p.inventory(namespace)
	p.delete(kubeNamespaces + "/" + namespace)
	p.awaitEmpty(namespace, "pods", "statefulsets", "deployments", "services")
	if phase := p.get(kubeNamespaces + "/" + namespace).Status.Phase; phase != "Terminating" {
		p.t.Fatalf("the namespace is %s", phase)
	}
	p.undo("--namespace="+namespace, before.to())
	p.wantBack(before)
	check(p.t, p.workloadsRun(namespace))
	p.wantServiceToFollow(namespace)
}

// undoEncryptedSecrets needs consent, because the command cannot see the owners of the Secrets, or whether
// their deletion had begun.
func undoEncryptedSecrets(p controlPlane) {
	const namespace, exitRefused = "encrypted", 11
	p.awaitEncryption()
	p.addNamespace(namespace)
	p.addSecrets(namespace, 10, 100)
	before := p.inventory(namespace)
	p.deleteNamespace(namespace)
	out, code := p.run("undo", "--yes", "--namespace="+namespace, before.to())
	if written := p.keysOf(namespace, 0); code != exitRefused || len(written) > 0 || !strings.Contains(out, "--allow-encrypted-objects") {
		p.t.Fatalf("without consent, the undo writes %d keys and exits with %d:\n%s", len(written), code, out)
	}
	p.undo("--namespace="+namespace, before.to(), "--allow-encrypted-objects")
	p.wantBack(before)
}
