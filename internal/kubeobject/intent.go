package kubeobject

import (
	"maps"
	"reflect"
	"strings"

	"github.com/hawser-kv/hawser/internal/kube"
)

// SameIntent reports whether two values are one object that differs at most in what its controllers report: its
// status, and their bookkeeping in the metadata.
func SameIntent(a, b []byte) bool {
	first := intentOf(a)
	return first != nil && reflect.DeepEqual(first, intentOf(b))
}

// intentOf returns nil unless a value is an object that can be read.
func intentOf(value []byte) map[string]any {
	o, _ := kube.Recognize(value)
	if o.UID == "" {
		return nil
	}
	object, err := Decode(value, o)
	if err != nil {
		return nil
	}
	delete(object, "status")
	metadata, _ := object["metadata"].(map[string]any)
	delete(metadata, "managedFields")
	delete(metadata, "generation")
	annotations, _ := metadata["annotations"].(map[string]any)
	maps.DeleteFunc(annotations, func(name string, _ any) bool { return strings.HasPrefix(name, "deployment.kubernetes.io/") })
	if len(annotations) == 0 {
		delete(metadata, "annotations")
	}
	return object
}
