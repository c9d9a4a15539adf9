package kube

import "strings"

// Group returns the object's API group, which is empty for the core group.
func (o *Object) Group() string {
	group, _, found := strings.Cut(o.APIVersion, "/")
	if !found {
		return ""
	}
	return group
}

// IsNamespace reports whether the object is a Namespace.
func (o *Object) IsNamespace() bool { return o.Kind == "Namespace" && o.Group() == "" }

// IsDefinition reports whether the object is a CustomResourceDefinition.
func (o *Object) IsDefinition() bool {
	return o.Kind == "CustomResourceDefinition" && o.Group() == "apiextensions.k8s.io"
}

// IsBeingDeleted reports whether a value is an object whose deletion has begun.
func IsBeingDeleted(value []byte) bool {
	o, _ := Recognize(value)
	return o.Deleting
}
