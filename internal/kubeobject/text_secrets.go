package kubeobject

import (
	"bytes"
	"fmt"
	"reflect"

	"github.com/hawser-kv/hawser/internal/kube"
)

// HasSecret reports whether a value is one of Kubernetes' Secrets, or an object with the manifest of one among its
// fields. It is false for an encrypted value.
func HasSecret(value []byte) bool {
	o, _ := kube.Recognize(value)
	if o.Kind == "" || !bytes.Contains(value, []byte("Secret")) {
		return false
	}
	object, _ := Decode(value, o) // The kind decides for a malformed object.
	return o.GroupKind() == "Secret" || visitSecrets(object, "", func(secretPath, map[string]any) {})
}

// secretPath names a hidden entry by the path of the map that has it.
type secretPath struct{ field, name string }

// eachSecret visits what must be hidden in a view, with the map that has it.
func (v view) eachSecret(visit func(path secretPath, in map[string]any)) {
	visitSecrets(v.object, "", visit)
}

// visitSecrets is eachSecret for a node at a path, and reports whether the node has a Secret. Of a Secret, only what
// identifies it is shown. Tools copy an object's manifest to its annotations in any encoding, so these and the
// labels are hidden in all objects around the Secret too.
func visitSecrets(node any, path string, visit func(secretPath, map[string]any)) (found bool) {
	list, _ := node.([]any)
	for i, item := range list {
		found = visitSecrets(item, fmt.Sprint(path, "/", i), visit) || found
	}
	visitAll := func(field string, value any) bool {
		entries, isMap := value.(map[string]any)
		for name := range entries {
			visit(secretPath{path + "/" + field, name}, entries)
		}
		return isMap
	}
	object, _ := node.(map[string]any)
	isReference := path != "" && object["name"] != nil
	isSecret := object["apiVersion"] == "v1" && object["kind"] == "Secret" && !isReference
	for field, value := range object {
		switch {
		case !isSecret:
			found = visitSecrets(value, path+"/"+field, visit) || found
		case field == "apiVersion", field == "kind", field == "type", field == "immutable", field == "metadata":
			found = true
		case !visitAll(field, value):
			visit(secretPath{path, field}, object)
		}
	}
	if found {
		visitAll("annotations", at(object, "metadata.annotations"))
		visitAll("labels", at(object, "metadata.labels"))
	}
	return found
}

// secrets returns the entries that hideSecrets would hide.
func (v view) secrets() map[secretPath]any {
	values := map[secretPath]any{}
	v.eachSecret(func(path secretPath, in map[string]any) { values[path] = in[path.name] })
	return values
}

// hideSecrets replaces each secret entry by a word, which says whether the entry had another value before.
func (v view) hideSecrets(before map[secretPath]any) {
	v.eachSecret(func(path secretPath, in map[string]any) {
		if old, existed := before[path]; existed && !reflect.DeepEqual(old, in[path.name]) {
			in[path.name] = "(hidden, changed)"
		} else {
			in[path.name] = "(hidden)"
		}
	})
}
