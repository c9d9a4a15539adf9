package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// stored is an object with its key and payload.
type stored struct {
	kube.Object
	key, payload string
}

func storedObject(directory, kind, namespace, name string, owners ...stored) stored {
	o := stored{Object: kube.Object{APIVersion: "v1", Kind: kind, Namespace: namespace, Name: name, UID: kind + "-" + namespace + "-" + name}}
	o.key = strings.ReplaceAll("/registry/"+directory+"/"+namespace+"/"+name, "//", "/")
	if group, _, _ := strings.Cut(directory, "/"); strings.Contains(group, ".") {
		o.APIVersion = group + "/v1"
	}
	for _, owner := range owners {
		o.Owners = append(o.Owners, kube.Owner{APIVersion: owner.APIVersion, Kind: owner.Kind, Name: owner.Name, UID: owner.UID, Controller: true})
	}
	return o
}

func (o stored) value() string {
	if o.APIVersion != "v1" {
		return string(kubevalue.JSON(o.Object, o.payload))
	}
	return string(kubevalue.Protobuf(o.Object, o.payload))
}

func (r *undoRig) store(objects ...stored) (revision int64) {
	for _, o := range objects {
		revision = r.put(o.key, o.value())
	}
	return revision
}

// beginDeletion gives an object a deletionTimestamp, and then writes it again as its finalizers do.
func (r *undoRig) beginDeletion(o stored) (began int64) {
	o.Deleting = true
	began = r.store(o)
	for i := range 5 {
		o.payload = fmt.Sprint("finalizer ", i)
		r.store(o)
	}
	return began
}

// shop is a namespace whose keys sort before those of their owners.
type shop struct {
	namespace, set, claim stored
	contents              []stored
}

func (r *undoRig) newShop() *shop {
	s := &shop{namespace: storedObject("namespaces", "Namespace", "", "shop"), set: storedObject("statefulsets", "StatefulSet", "shop", "db")}
	s.claim = storedObject("persistentvolumeclaims", "PersistentVolumeClaim", "shop", "data-db-0", s.set)
	s.contents = []stored{s.set, s.claim, storedObject("services/specs", "Service", "shop", "db"), storedObject("example.com/widgets", "Widget", "shop", "w")}
	for i := range 300 {
		s.contents = append(s.contents, storedObject("rolebindings", "RoleBinding", "shop", fmt.Sprint(i)))
	}
	r.defineWidgets("{}")
	r.store(storedObject("namespaces", "Namespace", "", "shop2"), storedObject("rolebindings", "RoleBinding", "shop2", "shop"), s.namespace)
	r.store(s.contents...)
	return s
}

// defineWidgets stores a definition whose version v1 has a schema.
func (r *undoRig) defineWidgets(schema string) {
	r.put("/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com", `{"apiVersion":"apiextensions.k8s.io/v1beta1",
		"kind":"CustomResourceDefinition","metadata":{"name":"widgets.example.com","uid":"d"},"status":{"storedVersions":["v1"]},
		"spec":{"scope":"Namespaced","names":{"kind":"Widget"},"versions":[{"name":"v1"}],"validation":{"openAPIV3Schema":`+schema+`}}}`)
}

// deleteShop does what the namespace controller does, and returns the first and the last revision of that.
func (r *undoRig) deleteShop(s *shop) (began, ended int64) {
	began = r.beginDeletion(s.namespace)
	r.beginDeletion(s.claim)
	for _, o := range s.contents {
		r.del(o.key)
	}
	return began, r.del(s.namespace.key)
}

// wantOwnRevisions checks the mod revisions under /registry/, of which those of some keys must ascend.
func (r *undoRig) wantOwnRevisions(ascending ...stored) {
	r.t.Helper()
	resp, err := r.client.Get(r.t.Context(), "/registry/", clientv3.WithPrefix())
	r.check(resp, err)
	keys, revisions := map[int64]string{}, map[string]int64{}
	for _, kv := range resp.Kvs {
		if other, shared := keys[kv.ModRevision]; shared {
			r.t.Fatalf("%s and %s share a revision", kv.Key, other)
		}
		keys[kv.ModRevision], revisions[string(kv.Key)] = string(kv.Key), kv.ModRevision
	}
	for i := 1; i < len(ascending); i++ {
		if revisions[ascending[i-1].key] >= revisions[ascending[i].key] {
			r.t.Errorf("%s does not precede %s", ascending[i-1].key, ascending[i].key)
		}
	}
}

func TestUndoBringsBackANamespace(t *testing.T) {
	for _, from := range []string{"the cluster", "backups"} {
		t.Run(from, func(t *testing.T) {
			r, dir := newUndoRig(t, testcluster.Options{}), t.TempDir()
			s := r.newShop()
			early, passing := storedObject("configmaps", "ConfigMap", "shop", "early"), storedObject("pods", "Pod", "shop", "passing")
			to := r.store(early)
			early.payload, s.set.payload = "updated", "scaled"
			late := storedObject("secrets", "Secret", "shop", "late")
			r.store(early, s.set, late, passing)
			r.del(passing.key)
			want := r.values("/")
			r.del(early.key) // as `kubectl delete -f` does
			s.contents = append(s.contents, late)
			began, ended := r.deleteShop(s)
			neighbour := storedObject("rolebindings", "RoleBinding", "shop2", "later")
			r.store(neighbour)
			want[neighbour.key] = neighbour.value()
			var backups []any
			if from == "backups" {
				r.expect(0, "", "backup", "create", dir)
				r.compact()
				r.expect(0, "", "backup", "create", dir)
				backups = []any{"--backups", dir}
			}
			undo := func(args ...any) undoJSON { return r.undo(append(args, backups...)...) }

			r.expect(exitNotFound, fmt.Sprintf("deleted before that.*--to r%d", began-1), append([]any{"undo", "-n", "shop", "--to", ended}, backups...)...)
			report := undo("--namespace", "shop", "--to", to)
			r.wantValues("/", want)
			r.wantOwnRevisions(s.namespace, s.set, s.claim)
			r.expect(exitPrecondition, "kubectl delete namespaces/shop ", append([]any{"undo", "--yes"}, printed(report.UndoCommand)...)...)
			r.wantValues("/", want)
		})
	}
}

// The cluster is younger than that, so the time precedes all known ones.
func TestANamespaceNeedsNoExactTime(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.awaitTimes()
	s := r.newShop()
	want := r.values("/")
	r.expect(exitNotFound, "precedes the first known time", "undo", "--namespace", "shop", "--to", "24h", "--yes")
	r.settledTime()
	r.deleteShop(s)
	r.undo("--namespace", "shop", "--to", "24h")
	r.wantValues("/", want)
}

// A deployment tool has made the namespace anew, and it was deleted again to make room for the undo.
func TestANamespaceReturnsFromItsFirstDeletion(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	s := r.newShop()
	want, to := r.values("/"), r.put("~", "")
	r.deleteShop(s)
	s.namespace.UID, s.set.UID, s.set.payload = "another", "another too", "empty"
	r.store(s.namespace, s.set)
	again, _ := r.deleteShop(s)
	r.expect(0, fmt.Sprintf("deleted again later.*--to r%d", again-1), "undo", "-n", "shop", "--to", to, "--yes")
	r.wantValues("/", want)
	r.expect(0, "Nothing was changed", "undo", "-n", "shop", "--to", to, "--yes")
}

func TestObjectsThatCameAndWentBeforeTheNamespaceAreNamed(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	s := r.newShop()
	to, young := r.put("~", ""), storedObject("secrets", "Secret", "shop", "young")
	r.store(young)
	want := r.values("/")
	r.del(young.key)
	r.deleteShop(s)
	r.expect(0, `Some objects \(1\), such as "/registry/secrets/shop/young"`, "undo", "-n", "shop", "--to", to, "--dry-run")
	r.undo("-n", "shop", "--to", to, "--deleted-only")
	r.wantValues("/", want)
}

func TestWhatControllersWriteIsNoLaterWrite(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	const key = "/registry/example.com/widgets/shop/w"
	widget := func(replicas, ready int) string {
		return fmt.Sprintf(`{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"name":"w","namespace":"shop","uid":"w"},"spec":%d,"status":%d}`, replicas, ready)
	}
	r.store(storedObject("namespaces", "Namespace", "", "shop"))
	r.put(key, widget(3, 3))
	scaled := r.put(key, widget(5, 3))
	r.put(key, widget(5, 5))
	r.undo(key, "--revision", scaled)
	r.wantValues(key, map[string]string{key: widget(3, 5) + "\n"})
	scaled = r.put(key, widget(5, 3))
	r.put(key, widget(7, 3))
	r.expect(0, "written later.*give only --to r", "undo", key, "--revision", scaled, "--yes")

	slice := storedObject("endpointslices", "EndpointSlice", "shop", "web-x")
	slice.APIVersion, slice.OfService = "discovery.k8s.io/v1", true
	to := r.store(slice)
	slice.payload = "another generation"
	r.store(slice)
	r.expect(0, "Nothing was changed", "undo", "-n", "shop", "--to", to, "--yes")
	r.del(slice.key)
	r.expect(0, "Nothing was changed", "undo", "-n", "shop", "--to", to, "--yes")
}

func TestAResumedUndoReplacesStandIns(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.awaitTimes()
	s := r.newShop()
	want := r.values("/")
	began, _ := r.deleteShop(s)
	r.expect(0, "", "quota", "set", "/registry/rolebindings/", "--keys", 100)
	out := r.expect(exitFailed, "partly written", "undo", "-n", "shop", "--to", began-1, "--yes")
	r.expect(0, "", "quota", "remove", "/registry/rolebindings/")
	s.claim.UID = "a stand-in"
	r.store(s.claim)
	r.undo(printed(regexp.MustCompile(`To resume it: (.*)`).FindStringSubmatch(out)[1])...)
	r.wantValues("/", want)
}

func TestAnyRevisionOfANamespacesDeletionStandsForAll(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	s := r.newShop()
	want := r.values("/")
	for i := range 3 {
		began, ended := r.deleteShop(s)
		r.undo("--namespace", "shop", "--revision", []int64{began, began + 50, ended}[i])
		r.wantValues("/", want)
	}
}

func TestObjectsReturnAsBeforeTheirDeletionBegan(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	for i, flags := range []func(before, began, ended int64) []any{
		func(_, _, ended int64) []any { return []any{"--revision", ended} },
		func(_, began, _ int64) []any { return []any{"--revision", began} },
		func(_, began, _ int64) []any { return []any{"--to", began + 1} },
		func(before, _, _ int64) []any { return []any{"--to", before - 1, "--deleted-only"} },
		func(_, began, _ int64) []any { return []any{"--to", began + 1, "--deleted-only"} },
	} {
		for _, compacted := range []bool{false, true} {
			namespace, dir := storedObject("namespaces", "Namespace", "", fmt.Sprint(compacted, i)), t.TempDir()
			r.store(namespace)
			namespace.payload = "labelled"
			before := r.store(namespace)
			began := r.beginDeletion(namespace)
			args := append(flags(before, began, r.del(namespace.key)), namespace.key)
			if compacted {
				r.expect(0, "", "backup", "create", dir)
				r.compact()
				r.expect(0, "", "backup", "create", dir)
				args = append(args, "--backups", dir)
			}
			r.undo(args...)
			r.wantValues(namespace.key, map[string]string{namespace.key: namespace.value()})
		}
	}

	lost := storedObject("namespaces", "Namespace", "", "lost")
	r.store(lost)
	r.beginDeletion(lost)
	r.compact()
	r.expect(exitPrecondition, "no version from before their deletion is kept: 1", "undo", lost.key, "--revision", r.del(lost.key), "--yes")
	r.wantValues(lost.key, map[string]string{})
}

// The controller is in the middle of the namespace, and goes on after the undo has begun.
func TestUndoOutlastsADeletionThatGoesOn(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	s := r.newShop()
	remade := storedObject("pods", "Pod", "shop", "db-0", s.set)
	r.store(remade)
	want := r.values("/")
	began := r.beginDeletion(s.namespace)
	r.del(s.set.key)
	r.beginDeletion(s.claim)
	ending, changed := s.contents[10], s.contents[11]
	r.beginDeletion(ending)
	changed.payload, remade.UID = "status", "another"
	r.store(changed)
	r.terminal = answering{answer: "y", meanwhile: func() {
		r.beginDeletion(ending)
		r.beginDeletion(s.contents[13])
		for _, o := range []stored{s.claim, changed, remade, s.contents[14]} {
			r.del(o.key)
		}
		r.store(remade)
	}}
	r.expect(0, "deletion was still going on", "undo", "--namespace", "shop", "--to", began+1)
	r.wantValues("/", want)
}

func TestUndoNamesObjectsThatLackTheirOwner(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	s := r.newShop()
	r.expect(0, "Undone", "undo", s.claim.key, "--revision", r.del(s.claim.key), "--yes")
	began, _ := r.deleteShop(s)
	r.expect(exitPrecondition, `Namespace "shop" is deleted.*incomplete`, "undo", s.claim.key, "--to", began-1, "--yes")
	r.expect(exitPrecondition, `StatefulSet "db", is deleted.*incomplete`, "undo", "--match", s.claim.key, "--prefix=/registry/namespaces/", "--to", began-1, "--yes")
	r.wantValues(s.claim.key, map[string]string{})
}

func TestEncryptedObjectsNeedConsentToComeBack(t *testing.T) {
	r, dir := newUndoRig(t, testcluster.Options{}), t.TempDir()
	put := func(name, payload string) int64 {
		o := storedObject("secrets", "Secret", "shop", name)
		return r.put(o.key, string(kubevalue.Encrypted(o.Object, payload)))
	}
	r.store(storedObject("namespaces", "Namespace", "", "shop"))
	put("a", "good")
	good := put("b", "good")
	want := r.values("/")
	r.expect(0, "", "backup", "create", dir)
	bad := put("a", "bad")
	r.expect(exitNeedsConsent, "--allow-encrypted-objects", "undo", "--prefix", "/", "--revision", bad, "--yes")
	r.expect(0, "Undone", "undo", "--prefix", "/", "--revision", bad, "--yes", "--allow-encrypted-objects")
	for _, command := range [][]any{{"undo", "--prefix", "/", "--to", good, "--yes"}, {"backup", "restore", dir, "--prefix", "/"}} {
		r.del("/", clientv3.WithPrefix())
		r.expect(exitNeedsConsent, "objects are encrypted \\(2\\).*stop every kube-controller-manager.*--allow-encrypted-objects", command...)
		r.wantValues("/", map[string]string{})
		r.expect(0, "", append(command, "--allow-encrypted-objects")...)
		r.wantValues("/", want)
		r.wantOwnRevisions()
	}
}

func TestPrefixRestoreWritesAndDeletesObjectsOneByOne(t *testing.T) {
	r, dir := newUndoRig(t, testcluster.Options{}), t.TempDir()
	s := r.newShop()
	want := r.values("/")
	r.beginDeletion(s.namespace)
	r.expect(0, "", "backup", "create", dir)
	r.deleteShop(s)
	before := r.store(storedObject("pods", "Pod", "shop2", "a"), storedObject("pods", "Pod", "shop2", "b"))
	r.expect(0, "deleted: 2", "backup", "restore", dir, "--prefix", "/registry/", "--existing", "replace", "--yes")
	r.wantValues("/", want)
	r.wantOwnRevisions(s.namespace, s.set, s.claim)
	if deletes := r.changes("changes", "/registry/pods/", "--since", before); len(deletes) != 2 || deletes[0].Revision == deletes[1].Revision {
		t.Errorf("the deletes are %+v", deletes)
	}
}

func TestAnExpiredEventLeavesAnUndoComplete(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	lease, err := r.client.Grant(t.Context(), 3600)
	r.check(lease, err)
	event := storedObject("events", "Event", "shop", "e")
	to := r.put(event.key, event.value(), clientv3.WithLease(lease.ID))
	r.check(r.client.Revoke(t.Context(), lease.ID))
	if report := r.undo("--prefix", "/", "--to", to); !report.Complete || report.Plan["expired"].Count != 1 {
		t.Errorf("the report is %+v", report)
	}
}

func TestUndoOfAnUnknownNamespaceNamesThePrefixFlag(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	namespace := storedObject("namespaces", "Namespace", "", "shop")
	namespace.key = "/kubernetes.io/namespaces/shop"
	to := r.store(namespace)
	want := r.values("/")
	r.del(namespace.key)
	r.expect(exitNotFound, "no version of namespace shop.*--etcd-prefix", "undo", "-n", "shop", "--to", to, "--yes")
	r.expect(0, regexp.QuoteMeta("--namespace shop --etcd-prefix /kubernetes.io/ "), "undo", "-n", "shop", "--etcd-prefix", "kubernetes.io", "--to", to, "--yes")
	r.wantValues("/", want)
}
