package kube

import (
	"slices"
	"strings"
)

// Group returns the object's API group, which is empty for the core group.
func (o *Object) Group() string {
	group, _, found := strings.Cut(o.APIVersion, "/")
	if !found {
		return ""
	}
	return group
}

// GroupKind returns the kind with its group, as in "Pod" and "Deployment.apps".
func (o *Object) GroupKind() string { return strings.TrimSuffix(o.Kind+"."+o.Group(), ".") }

// IsNamespace reports whether the object is a Namespace.
func (o *Object) IsNamespace() bool { return o.Kind == "Namespace" && o.Group() == "" }

// IsDefinition reports whether the object is a CustomResourceDefinition.
func (o *Object) IsDefinition() bool {
	return o.Kind == "CustomResourceDefinition" && o.Group() == "apiextensions.k8s.io"
}

// HasController reports whether one of the object's owners manages it.
func (o *Object) HasController() bool {
	return slices.ContainsFunc(o.Owners, func(owner Owner) bool { return owner.Controller })
}

// IsStandIn reports whether a value is an object that a controller has made in place of an original one: it has
// another UID, and either has one of the same owners or is automatic.
func IsStandIn(value, original []byte) bool {
	made, _ := Recognize(value)
	old, _ := Recognize(original)
	sharesOwner := slices.ContainsFunc(made.Owners, func(owner Owner) bool { return slices.Contains(old.Owners, owner) })
	return made.UID != "" && old.UID != "" && made.UID != old.UID && (sharesOwner || made.IsAutomatic())
}

// IsAutomatic reports whether Kubernetes makes the object for every namespace or Service, without naming an owner.
func (o *Object) IsAutomatic() bool {
	switch o.GroupKind() {
	case "ServiceAccount":
		return o.Name == "default"
	case "ConfigMap":
		return o.Name == "kube-root-ca.crt"
	case "Endpoints":
		return o.OfService
	}
	return false
}

// IsDerived reports whether the object only records other state, with which Kubernetes keeps it up to date.
// An earlier version of it would be false.
func (o *Object) IsDerived() bool {
	switch o.GroupKind() {
	case "Event", "RangeAllocation", "Lease.coordination.k8s.io", "IPAddress.networking.k8s.io", "ResourceSlice.resource.k8s.io",
		"CSINode.storage.k8s.io", "CSIStorageCapacity.storage.k8s.io":
		return true
	case "ReplicaSet.apps", "ControllerRevision.apps":
		return o.HasController()
	case "Endpoints":
		return o.OfService || o.UID == "" // The API servers announce themselves without a UID.
	}
	return o.IsRemade()
}

// IsRemade reports whether a controller makes another such object when it needs one, and is misled by an old one.
func (o *Object) IsRemade() bool {
	kind := o.GroupKind()
	return kind == "VolumeAttachment.storage.k8s.io" || kind == "EndpointSlice.discovery.k8s.io" && o.OfService
}

// marksEndpoints reports whether a label or an annotation is one that the controllers of endpoints set. They set
// the same ones in every distribution, whatever their program is called.
func marksEndpoints(name, value string) bool {
	switch name {
	case "endpointslice.kubernetes.io/managed-by":
		return value == "endpointslice-controller.k8s.io" || value == "endpointslicemirroring-controller.k8s.io"
	case "endpoints.kubernetes.io/managed-by":
		return value == "endpoint-controller"
	}
	return name == "endpoints.kubernetes.io/last-change-trigger-time" // Endpoints have no label before Kubernetes 1.33.
}

// IsBeingDeleted reports whether a value is an object whose deletion has begun.
func IsBeingDeleted(value []byte) bool {
	o, _ := Recognize(value)
	return o.Deleting
}
