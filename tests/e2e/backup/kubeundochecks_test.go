package backup

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/child"
)

// kubeInventory is a namespace and all that it holds at one revision.
type kubeInventory struct {
	namespace string
	revision  int64
	// objects are by resource and name, as in pods/db-0.
	objects map[string]kubeResource
	keys    map[string]bool
}

// keysOf returns the keys of a namespace and its objects at a revision, or now if that is 0.
func (p controlPlane) keysOf(namespace string, revision int64) []*mvccpb.KeyValue {
	all := must(p.store.Get(p.t.Context(), "/registry/", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithRev(revision)))(p.t)
	return slices.DeleteFunc(all.Kvs, func(kv *mvccpb.KeyValue) bool { return !belongsTo(namespace, kv) })
}

func belongsTo(namespace string, kv *mvccpb.KeyValue) bool {
	return string(kv.Key) == "/registry/namespaces/"+namespace || strings.Contains(string(kv.Key), "/"+namespace+"/")
}

// inventory lists the namespace's objects, and checks against the store that it has missed none.
func (p controlPlane) inventory(namespace string) kubeInventory {
	p.t.Helper()
	v := kubeInventory{namespace, p.revision(), map[string]kubeResource{}, map[string]bool{}}
	for _, kv := range p.keysOf(namespace, v.revision) {
		v.keys[string(kv.Key)] = true
	}
	add := func(resource, path string) {
		for _, o := range p.get(fmt.Sprint(path, "resourceVersionMatch=Exact&resourceVersion=", v.revision)).Items {
			v.objects[resource+"/"+o.Metadata.Name] = o
		}
	}
	add("namespaces", kubeNamespaces+"?fieldSelector=metadata.name="+namespace+"&")
	for resource := range kubeAPIs {
		// The definition of a custom resource may be gone.
		if _, group, custom := strings.Cut(resource, "."); !custom || v.keys["/registry/"+group+"/widgets/"+namespace+"/w0"] {
			add(resource, collection(resource, namespace)+"?")
		}
	}
	if len(v.objects) != len(v.keys) {
		p.t.Fatalf("%s has %d keys, but the API server lists %d objects", namespace, len(v.keys), len(v.objects))
	}
	return v
}

// to returns the option of an undo that goes back to the inventory.
func (v kubeInventory) to() string { return fmt.Sprint("--to=", v.revision) }

// undo runs hawser undo, which must succeed.
func (p controlPlane) undo(args ...string) {
	p.t.Helper()
	began := time.Now()
	out := p.mustRun(append([]string{"undo", "--yes"}, args...)...)
	p.t.Logf("hawser undo %s took %v:\n%s", strings.Join(args, " "), time.Since(began).Round(time.Millisecond), out)
}

// controllersTime is how long the controllers get to destroy what an undo has restored.
const controllersTime = time.Minute

// replacedSlices returns the EndpointSlices of two inventories of which the later has replaced the earlier for its
// Service. An undo leaves it to their controller to make them anew.
func replacedSlices(before, after kubeInventory) map[string]bool {
	service := func(name string) string { return name[:strings.LastIndexByte(name, '-')+1] }
	replaced := map[string]bool{}
	for old := range before.objects {
		if _, kept := after.objects[old]; kept || !strings.HasPrefix(old, "endpointslices/") {
			continue
		}
		for made := range after.objects {
			if _, existed := before.objects[made]; !existed && !replaced[old] && !replaced[made] && service(made) == service(old) {
				replaced[old], replaced[made] = true, true
			}
		}
	}
	return replaced
}

// wantBack watches that none of the inventory's keys is deleted for controllersTime. Then the namespace must be
// active and hold the same objects, each with a resourceVersion of its own. Only events may have been added, and
// EndpointSlices replaced.
func (p controlPlane) wantBack(before kubeInventory) {
	p.t.Helper()
	problems := map[string][]string{}
	note := func(problem, name string) { problems[problem] = append(problems[problem], name) }
	ctx, cancel := context.WithTimeout(p.t.Context(), controllersTime)
	defer cancel()
	for response := range p.store.Watch(ctx, "/registry/", clientv3.WithPrefix(), clientv3.WithFilterPut()) {
		for _, e := range response.Events {
			if before.keys[string(e.Kv.Key)] && !strings.HasPrefix(string(e.Kv.Key), "/registry/endpointslices/") {
				note("were deleted after the undo", string(e.Kv.Key))
			}
		}
		if ctx.Err() == nil {
			check(p.t, response.Err())
		}
	}

	after, versions := p.inventory(before.namespace), map[string]bool{}
	replaced := replacedSlices(before, after)
	for name, was := range before.objects {
		switch is, exists := after.objects[name]; {
		case replaced[name]:
			p.t.Logf("the controller has replaced %s", name)
		case !exists:
			note("are missing", name)
		case is.Metadata.UID != was.Metadata.UID:
			note("have another UID", name)
		case is.Metadata.DeletionTimestamp != "":
			note("are being deleted", name)
		case !slices.Equal(is.Data, was.Data):
			note("have other data", name)
		case strings.HasPrefix(name, "namespaces/") && (is.Status.Phase != "Active" || !slices.Equal(is.Spec.Finalizers, was.Spec.Finalizers)):
			note("are not active with their finalizers", name)
		}
	}
	for name, is := range after.objects {
		if _, existed := before.objects[name]; !existed && !replaced[name] && !strings.HasPrefix(name, "events/") {
			note("are new", name)
		}
		if versions[is.Metadata.ResourceVersion] {
			note("share a resourceVersion", name)
		}
		versions[is.Metadata.ResourceVersion] = true
	}
	for problem, names := range problems {
		slices.Sort(names)
		p.t.Errorf("%d objects %s: %s", len(names), problem, names[:min(len(names), 20)])
	}
	if len(problems) > 0 {
		p.saveChanges(before)
	}
}

// saveChanges leaves the namespace's changes since an inventory among the test's artifacts, which -artifacts keeps.
func (p controlPlane) saveChanges(since kubeInventory) {
	out, _ := p.run("changes", "--match", "/registry/*/"+since.namespace+"*", "--since", fmt.Sprint(since.revision))
	check(p.t, os.WriteFile(filepath.Join(p.t.ArtifactDir(), "changes"), []byte(out), 0o600))
}

// informerState is what tests/ecosystem/kube/informer says of one informer.
type informerState struct {
	Objects     int
	Digest      string
	Cuts, Lists int
}

// kubeInformers returns the states of client-go's informers on the RoleBindings of a namespace.
type kubeInformers func(*testing.T) []informerState

// startInformers takes its seed from $HAWSER_KUBE_SEED, if that is set.
func (p controlPlane) startInformers(namespace string, count int) kubeInformers {
	t, binary := p.t, filepath.Join(p.t.TempDir(), "informer")
	run(t, "go", "build", "-C", "../../ecosystem/kube", "-o", binary, "./informer")
	seed := os.Getenv("HAWSER_KUBE_SEED")
	if seed == "" {
		seed = fmt.Sprint(rand.Uint32())
	}
	t.Logf("HAWSER_KUBE_SEED=%s", seed)
	cmd := exec.CommandContext(t.Context(), binary, "-kubeconfig", p.kubeconfig, "-namespace", namespace, "-informers", fmt.Sprint(count), "-seed", seed)
	in, out := must(cmd.StdinPipe())(t), json.NewDecoder(must(cmd.StdoutPipe())(t))
	cmd.Stderr = t.Output()
	check(t, child.Start(cmd))
	t.Cleanup(func() { _ = cmd.Wait() })
	return func(t *testing.T) (states []informerState) {
		must(fmt.Fprintln(in))(t)
		if check(t, out.Decode(&states)); len(states) != count {
			t.Fatalf("%d informers run", len(states))
		}
		return states
	}
}

// haveAll checks that each informer has exactly the RoleBindings of an inventory.
func haveAll(states []informerState, v kubeInventory) error {
	var uids []string
	for name, o := range v.objects {
		if strings.HasPrefix(name, "rolebindings/") {
			uids = append(uids, o.Metadata.UID)
		}
	}
	slices.Sort(uids)
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(uids, ""))))
	var wrong []int
	for _, s := range states {
		if s.Digest != digest {
			wrong = append(wrong, s.Objects)
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("%d of %d informers do not have the %d RoleBindings, but %v", len(wrong), len(states), len(uids), wrong)
	}
	return nil
}
