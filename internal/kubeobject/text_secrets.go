package kubeobject

import (
	"reflect"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/kube"
)

// secretAnnotations repeat the data of a Secret.
var secretAnnotations = []string{"kubectl.kubernetes.io/last-applied-configuration", "openshift.io/token-secret.value"}

// IsSecret reports whether a value is one of Kubernetes' Secrets, and not encrypted.
func IsSecret(value []byte) bool {
	o, _ := kube.Recognize(value)
	return isSecret(o)
}

func isSecret(o kube.Object) bool { return o.APIVersion == "v1" && o.Kind == "Secret" }

// secretPath names a hidden entry by the field that has it. The field is empty at the top of the object.
type secretPath struct{ field, name string }

// eachSecret visits what must be hidden in a view, with the map that has it. A field that this release does not know
// is hidden too.
func (v view) eachSecret(visit func(path secretPath, in map[string]any)) {
	if !v.isSecret {
		return
	}
	for field, value := range v.object {
		entries, isMap := value.(map[string]any)
		switch {
		case field == "apiVersion", field == "kind", field == "type", field == "immutable":
		case field == "metadata":
			annotations, _ := entries["annotations"].(map[string]any)
			for name, value := range annotations {
				// Other tools than kubectl also keep a copy of the manifest.
				text, _ := value.(string)
				if slices.Contains(secretAnnotations, name) || strings.Contains(text, `"data"`) || strings.Contains(text, `"stringData"`) {
					visit(secretPath{field, name}, annotations)
				}
			}
		case isMap:
			for name := range entries {
				visit(secretPath{field, name}, entries)
			}
		default:
			visit(secretPath{name: field}, v.object)
		}
	}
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
