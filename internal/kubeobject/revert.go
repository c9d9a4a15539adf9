package kubeobject

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/hawser-kv/hawser/internal/kube"
)

// Reversion takes a live object back to an earlier version of itself, as an update through the API would. Its labels,
// annotations, data and mutable spec go back. Its status, bindings, owners and finalizers stay.
type Reversion struct {
	live, earlier version
	// fields has the paths of the fields that differ, by their treatment, without the metadata and the status.
	fields [bound + 1][]string
	// metadata has the new value of each field of the metadata that changes.
	metadata map[string]any
}

// version is a decoded value.
type version struct {
	kube.Object
	value []byte
	tree  map[string]any
}

// NewReversion compares two values. It returns nil unless both can be read, and are one object in one version of its
// API and one encoding. All fields of a custom resource count as mutable, until Definitions.Restrict says otherwise.
func NewReversion(live, earlier []byte, isCustom bool) *Reversion {
	r := &Reversion{live: versionOf(live), earlier: versionOf(earlier), metadata: map[string]any{}}
	if r.live.tree == nil || r.earlier.tree == nil || r.live.UID != r.earlier.UID || r.live.APIVersion != r.earlier.APIVersion ||
		isProtobuf(live) != isProtobuf(earlier) {
		return nil
	}
	for _, path := range differingPaths(r.live.tree, r.earlier.tree) {
		t := mutable
		if !isCustom {
			t = treatmentOf(r.live.GroupKind(), path, r.live.tree, r.earlier.tree)
		}
		r.fields[t] = append(r.fields[t], path)
	}
	r.revertEntries("labels")
	r.revertEntries("annotations")
	return r
}

// versionOf leaves the tree nil unless the value is an object that can be read.
func versionOf(value []byte) version {
	o, _ := kube.Recognize(value)
	if o.UID == "" {
		return version{}
	}
	tree, err := Decode(value, o)
	if err != nil {
		return version{}
	}
	return version{o, value, tree}
}

func isProtobuf(value []byte) bool {
	_, is := kube.Body(value)
	return is
}

// at returns the field at a path such as "spec.replicas", or nil.
func at(node any, path string) any {
	for name := range strings.SplitSeq(path, ".") {
		fields, _ := node.(map[string]any)
		node = fields[name]
	}
	return node
}

// differingPaths compares the fields of two objects, and those of their specs.
func differingPaths(a, b map[string]any) (paths []string) {
	for _, name := range differingNames(a, b) {
		specA, isMapA := a[name].(map[string]any)
		specB, isMapB := b[name].(map[string]any)
		switch {
		case name == "metadata", name == "status":
		case name == "spec" && isMapA && isMapB:
			for _, inner := range differingNames(specA, specB) {
				paths = append(paths, "spec."+inner)
			}
		default:
			paths = append(paths, name)
		}
	}
	return paths
}

func differingNames(a, b map[string]any) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return reflect.DeepEqual(a[name], b[name]) })
}

// revertEntries takes back the labels or the annotations, except the bound ones.
func (r *Reversion) revertEntries(field string) {
	live, _ := at(r.live.tree, "metadata."+field).(map[string]any)
	earlier, _ := at(r.earlier.tree, "metadata."+field).(map[string]any)
	for _, name := range slices.DeleteFunc(differingNames(live, earlier), isBoundName) {
		entries := r.editEntries(field)
		entries[name] = earlier[name]
		if earlier[name] == nil {
			delete(entries, name)
		}
	}
}

// editEntries returns the labels or the annotations that the object is going to have, for the caller to change.
func (r *Reversion) editEntries(field string) map[string]any {
	entries, edited := r.metadata[field].(map[string]any)
	if !edited {
		live, _ := at(r.live.tree, "metadata."+field).(map[string]any)
		entries = map[string]any{}
		maps.Copy(entries, live)
		r.metadata[field] = entries
	}
	return entries
}

// IsEmpty reports whether the versions differ at most in what stays.
func (r *Reversion) IsEmpty() bool {
	return len(r.metadata)+len(r.fields[mutable])+len(r.fields[fixed]) == 0
}

// Fixed returns the paths of the fields that differ and cannot go back. Unless there are none, the object must stay
// as it is, since a mixture of two valid versions may be invalid.
func (r *Reversion) Fixed() []string { return r.fields[fixed] }

// Value returns the object after the reversion, of which Fixed must be empty. It must be called only once.
func (r *Reversion) Value() ([]byte, error) {
	r.countGeneration()
	var taken []string
	for _, path := range r.fields[mutable] {
		if strings.HasPrefix(path, "spec.") {
			path = "spec"
		}
		taken = append(taken, path)
	}
	if isProtobuf(r.live.value) {
		return r.protobuf(slices.Compact(taken))
	}
	return r.json(slices.Compact(taken))
}

// countGeneration raises the counters by which controllers notice a change, as the API server does.
func (r *Reversion) countGeneration() {
	kind := r.live.GroupKind()
	counts := len(r.fields[mutable]) > 0 ||
		kind == "Deployment.apps" && r.metadata["annotations"] != nil || kind == "EndpointSlice.discovery.k8s.io" && r.metadata["labels"] != nil
	if generation, has := at(r.live.tree, "metadata.generation").(json.Number); has && counts {
		r.metadata["generation"] = json.Number(plusOne(string(generation)))
	}
	if kind == "DaemonSet.apps" && slices.Contains(r.fields[mutable], "spec.template") {
		annotations := r.editEntries("annotations")
		generation, _ := annotations[templateGeneration].(string)
		annotations[templateGeneration] = plusOne(generation)
	}
}

func plusOne(number string) string {
	n, _ := strconv.ParseInt(number, 10, 64) // An absent counter is 0.
	return strconv.FormatInt(n+1, 10)
}

// json is Value for JSON and CBOR. The API server reads JSON wherever it writes CBOR. taken has the top-level fields
// that come from the earlier version.
func (r *Reversion) json(taken []string) ([]byte, error) {
	object := maps.Clone(r.live.tree)
	for _, name := range taken {
		copyField(object, r.earlier.tree, name)
	}
	for _, path := range r.fields[bound] {
		if name, inSpec := strings.CutPrefix(path, "spec."); inSpec {
			copyField(object["spec"].(map[string]any), r.live.tree["spec"].(map[string]any), name)
		}
	}
	maps.Copy(object["metadata"].(map[string]any), r.metadata)
	text, err := json.Marshal(object)
	return append(text, '\n'), err
}

func copyField(to, from map[string]any, name string) {
	if value, has := from[name]; has {
		to[name] = value
	} else {
		delete(to, name)
	}
}
