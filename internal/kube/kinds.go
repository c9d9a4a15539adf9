package kube

import (
	"slices"
	"strings"
)

// controllerManager is the field manager of Kubernetes' own controllers.
const controllerManager = "kube-controller-manager"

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

// IsStandIn reports whether a value is an object that a controller has made in place of an original one: it has
// another UID, and either one of the same owners or no manager except Kubernetes' own controllers.
func IsStandIn(value, original []byte) bool {
	made, _ := Recognize(value)
	old, _ := Recognize(original)
	sharesOwner := slices.ContainsFunc(made.Owners, func(owner Owner) bool { return slices.Contains(old.Owners, owner) })
	return made.UID != "" && old.UID != "" && made.UID != old.UID && (sharesOwner || made.isAutomatic())
}

// isAutomatic reports whether only Kubernetes' own controllers have written the object.
func (o *Object) isAutomatic() bool {
	return !slices.ContainsFunc(o.Managers, func(manager string) bool { return manager != controllerManager })
}

// IsDerived reports whether a value has the endpoints of a Service, which a controller keeps up to date. If an
// EndpointSlice goes back to an earlier generation, that controller distrusts its cache and stops for good.
func IsDerived(value []byte) bool {
	o, _ := Recognize(value)
	return !o.Deleting && (o.IsGeneratedSlice() || o.Kind == "Endpoints" && o.Group() == "" && len(o.Managers) > 0 && o.isAutomatic())
}

// IsGeneratedSlice reports whether the object is an EndpointSlice of Kubernetes' own controller, which gives it a random name.
func (o *Object) IsGeneratedSlice() bool {
	return o.Kind == "EndpointSlice" && o.Group() == "discovery.k8s.io" && len(o.Managers) > 0 && o.isAutomatic()
}

// IsBeingDeleted reports whether a value is an object whose deletion has begun.
func IsBeingDeleted(value []byte) bool {
	o, _ := Recognize(value)
	return o.Deleting
}
