package kubeobject

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// treatment is what an undo does with a field of a live object that had another value before.
type treatment uint8

const (
	// fixed is a field that the API would not let a user take back, or only with work that the API server does.
	fixed treatment = iota
	// mutable is a field that goes back.
	mutable
	// bound is a field that Kubernetes has set, and that stays.
	bound
)

// rules has the treatments of a kind's fields, by their paths. "spec" stands for the fields of the spec that have no
// entry. Any other field without one is fixed, and so are all fields of a kind without rules.
type rules map[string]treatment

var (
	wholeSpec     = rules{"spec": mutable}
	workloadRules = rules{"spec": mutable, "spec.selector": fixed}
)

// kindRules follow the validation and the strategies of updates in Kubernetes' source.
var kindRules = map[string]rules{
	"ConfigMap":             {"data": mutable, "binaryData": mutable, "immutable": mutable},
	"Secret":                {"data": mutable, "immutable": mutable},
	"ServiceAccount":        {"secrets": mutable, "imagePullSecrets": mutable, "automountServiceAccountToken": mutable},
	"Namespace":             {"spec.finalizers": bound},
	"LimitRange":            wholeSpec,
	"ResourceQuota":         {"spec.hard": mutable, "spec.scopeSelector": mutable},
	"Endpoints":             {"subsets": mutable},
	"PodTemplate":           {"template": mutable},
	"ReplicationController": wholeSpec,
	"Pod": {
		"spec.containers": mutable, "spec.initContainers": mutable,
		"spec.nodeName": bound, "spec.schedulingGates": bound, "spec.ephemeralContainers": bound,
	},
	"Node": {
		"spec.unschedulable": mutable, "spec.taints": mutable,
		"spec.podCIDR": bound, "spec.podCIDRs": bound, "spec.providerID": bound,
	},
	"Service": {
		"spec.selector": mutable, "spec.ports": mutable, "spec.externalIPs": mutable, "spec.externalName": mutable,
		"spec.sessionAffinity": mutable, "spec.sessionAffinityConfig": mutable, "spec.publishNotReadyAddresses": mutable,
		"spec.externalTrafficPolicy": mutable, "spec.internalTrafficPolicy": mutable, "spec.trafficDistribution": mutable,
		"spec.loadBalancerIP": mutable, "spec.loadBalancerSourceRanges": mutable,
	},
	"PersistentVolumeClaim": {"spec.volumeName": bound, "spec.storageClassName": bound},
	"PersistentVolume": {
		"spec.persistentVolumeReclaimPolicy": mutable, "spec.mountOptions": mutable, "spec.accessModes": mutable,
		"spec.claimRef": bound, "spec.capacity": bound,
	},

	"Deployment.apps": workloadRules,
	"ReplicaSet.apps": workloadRules,
	"DaemonSet.apps":  workloadRules,
	"StatefulSet.apps": {
		"spec": mutable, "spec.selector": fixed, "spec.serviceName": fixed, "spec.volumeClaimTemplates": fixed, "spec.podManagementPolicy": fixed,
	},
	"CronJob.batch": wholeSpec,
	"Job.batch": {
		"spec.parallelism": mutable, "spec.suspend": mutable, "spec.activeDeadlineSeconds": mutable,
		"spec.backoffLimit": mutable, "spec.ttlSecondsAfterFinished": mutable,
	},
	"HorizontalPodAutoscaler.autoscaling": wholeSpec,
	"PodDisruptionBudget.policy":          wholeSpec,

	"EndpointSlice.discovery.k8s.io":  {"endpoints": mutable, "ports": mutable},
	"Ingress.networking.k8s.io":       wholeSpec,
	"IngressClass.networking.k8s.io":  {"spec.parameters": mutable},
	"NetworkPolicy.networking.k8s.io": wholeSpec,

	"Role.rbac.authorization.k8s.io":               {"rules": mutable},
	"ClusterRole.rbac.authorization.k8s.io":        {"rules": mutable, "aggregationRule": mutable},
	"RoleBinding.rbac.authorization.k8s.io":        {"subjects": mutable},
	"ClusterRoleBinding.rbac.authorization.k8s.io": {"subjects": mutable},

	"MutatingWebhookConfiguration.admissionregistration.k8s.io":     {"webhooks": mutable},
	"ValidatingWebhookConfiguration.admissionregistration.k8s.io":   {"webhooks": mutable},
	"MutatingAdmissionPolicy.admissionregistration.k8s.io":          wholeSpec,
	"MutatingAdmissionPolicyBinding.admissionregistration.k8s.io":   wholeSpec,
	"ValidatingAdmissionPolicy.admissionregistration.k8s.io":        wholeSpec,
	"ValidatingAdmissionPolicyBinding.admissionregistration.k8s.io": wholeSpec,

	"APIService.apiregistration.k8s.io":                       wholeSpec,
	"FlowSchema.flowcontrol.apiserver.k8s.io":                 wholeSpec,
	"PriorityLevelConfiguration.flowcontrol.apiserver.k8s.io": wholeSpec,
	"PriorityClass.scheduling.k8s.io":                         {"description": mutable},
	"RuntimeClass.node.k8s.io":                                {"overhead": mutable, "scheduling": mutable},
	"StorageClass.storage.k8s.io":                             {"allowVolumeExpansion": mutable, "mountOptions": mutable, "allowedTopologies": mutable},
}

// treatmentOf returns the treatment of a field of a built-in kind, in which a live object differs from an earlier version.
func treatmentOf(kind, path string, live, earlier map[string]any) treatment {
	t, listed := kindRules[kind][path]
	if !listed && strings.HasPrefix(path, "spec.") {
		t = kindRules[kind]["spec"]
	}
	if t != mutable {
		return t
	}
	// agree reports whether the field's two lists are equal once each item is reduced to a part, or to nil for none.
	agree := func(part func(item map[string]any) any) bool {
		return reflect.DeepEqual(partsOf(at(live, path), part), partsOf(at(earlier, path), part))
	}
	switch field := kind + " " + path; {
	case live["immutable"] == true,
		kind == "Pod" && !agree(withoutImage),
		field == "Service spec.ports" && !agree(func(port map[string]any) any { return port["nodePort"] }),
		field == "PersistentVolume spec.persistentVolumeReclaimPolicy" && at(earlier, path) != "Retain", // It could erase the volume.
		kind == "StatefulSet.apps" && endangersClaims(path, live, earlier):
		return fixed
	case field == "Secret data" && live["type"] == "kubernetes.io/service-account-token",
		path == "rules" && live["aggregationRule"] != nil && earlier["aggregationRule"] != nil,
		field == "Node spec.taints" && agree(taintsOfNodeState(false)):
		return bound
	case field == "Node spec.taints" && !agree(taintsOfNodeState(true)):
		return fixed
	}
	return mutable
}

// endangersClaims reports whether Kubernetes may delete claims of a StatefulSet if a field of it goes back.
func endangersClaims(path string, live, earlier map[string]any) bool {
	const policy = "spec.persistentVolumeClaimRetentionPolicy"
	deletes := func(set map[string]any, when string) bool { return at(set, policy+"."+when) == "Delete" }
	replicas := func(set map[string]any) int64 {
		number, _ := at(set, "spec.replicas").(json.Number)
		n, _ := number.Int64() // An absent number is 0.
		return n
	}
	switch path {
	case "spec.replicas":
		return deletes(earlier, "whenScaled") && replicas(earlier) < replicas(live)
	case "spec.ordinals":
		return deletes(earlier, "whenScaled")
	case policy:
		return slices.ContainsFunc([]string{"whenScaled", "whenDeleted"}, func(when string) bool { return deletes(earlier, when) && !deletes(live, when) })
	}
	return false
}

func partsOf(list any, part func(map[string]any) any) (parts []any) {
	items, _ := list.([]any)
	for _, item := range items {
		fields, _ := item.(map[string]any)
		if p := part(fields); p != nil {
			parts = append(parts, p)
		}
	}
	return parts
}

func withoutImage(container map[string]any) any {
	container = maps.Clone(container)
	delete(container, "image")
	return container
}

// taintsOfNodeState selects the taints by which Kubernetes reports a node's state, or else all others.
func taintsOfNodeState(wanted bool) func(map[string]any) any {
	return func(taint map[string]any) any {
		key, _ := taint["key"].(string)
		ofState := strings.HasPrefix(key, "node.kubernetes.io/") || strings.HasPrefix(key, "node.cloudprovider.kubernetes.io/")
		if ofState != wanted {
			return nil
		}
		return taint
	}
}

// templateGeneration is the annotation that counts the changes of a DaemonSet's template.
const templateGeneration = "deprecated.daemonset.template.generation"

// boundPrefixes begin the labels and annotations that record a binding or a controller's progress, or that the API
// lets nobody change.
var boundPrefixes = []string{
	templateGeneration, "deployment.kubernetes.io/", "batch.kubernetes.io/", "control-plane.alpha.kubernetes.io/",
	"autoscaling.alpha.kubernetes.io/conditions", "autoscaling.alpha.kubernetes.io/current-metrics",
	"pv.kubernetes.io/", "volume.kubernetes.io/", "volumes.kubernetes.io/", "volume.beta.kubernetes.io/", "volume.alpha.kubernetes.io/",
	"csi.volume.kubernetes.io/", "topology.kubernetes.io/", "node.alpha.kubernetes.io/", "resource.kubernetes.io/",
	"kubernetes.io/config.", "kubernetes.io/service-account.", "kubernetes.io/legacy-token-", "container.apparmor.security.beta.kubernetes.io/",
	"cni.projectcalico.org/podIP", "cni.projectcalico.org/containerID", "k8s.v1.cni.cncf.io/network-status", "k8s.ovn.org/pod-networks",
}

func isBoundName(name string) bool {
	return slices.ContainsFunc(boundPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}
