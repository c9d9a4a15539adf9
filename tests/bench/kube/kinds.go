package kube

import (
	"fmt"
	"slices"
)

// newNode builds a node of about 9 KB, most of which is the list of its images.
func newNode(b *builder) *template {
	name := "node-" + b.unique(nameDigits, 8)
	labels, managedLabels := b.labels(11, "labels", 16, func() string { return b.words(1, "") })
	status, managedConditions := b.conditions(4, "MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable", "Ready")
	status = slices.Concat(status, nested(5, texts("InternalIP", b.address())), nested(5, texts("Hostname", name)),
		nested(7, texts(b.unique(hexDigits, 32), b.uid(), b.uid(), "6.12.0", "Linux", "containerd://2.1.0", "v1.37.0", "", "linux", "amd64")))
	for range 36 {
		repository := "registry.example/" + b.words(2, "/")
		status = append(status, nested(8, text(1, repository+"@sha256:"+b.random(hexDigits, 64)), text(1, repository+":"+b.random(hexDigits, 12)), number(2, b.IntN(1<<30)))...)
	}
	managed := managedFields("kubelet", b.timestamp(4), object("f:metadata", managedLabels), object("f:status", managedConditions, leaves("images", "nodeInfo")))
	return b.finish("node", envelope("v1", "Node", nested(1, b.metadata(name, ""), labels, managed), nested(2, text(1, b.address()+"/120")), nested(3, status)))
}

// newNodeLease builds the Lease object that a kubelet renews. It is not an etcd lease.
func newNodeLease(b *builder) *template {
	name, node := "node-"+b.unique(nameDigits, 8), b.uid()
	managed := managedFields("kubelet", b.timestamp(4), object("f:metadata", object("f:ownerReferences", item("uid", node))),
		object("f:spec", leaves("holderIdentity", "leaseDurationSeconds", "renewTime")))
	return b.finish("node", envelope("coordination.k8s.io/v1", "Lease",
		nested(1, b.metadata(name, "kube-node-lease"), nested(13, text(1, "Node"), text(3, name), text(4, node), text(5, "v1")), managed),
		nested(2, text(1, name), number(2, 40), b.timestamp(4))))
}

// newEvent builds an Event object about a pod.
func newEvent(b *builder) *template {
	app, namespace, node := b.words(2, "-"), b.words(2, "-"), "node-"+b.unique(nameDigits, 8)
	pod := app + "-" + b.random(nameDigits, 10) + "-" + b.unique(nameDigits, 5)
	managed := managedFields("kubelet", b.timestamp(4), leaves("count", "firstTimestamp", "involvedObject", "lastTimestamp", "message", "reason",
		"reportingComponent", "reportingInstance", "type"), object("f:source", leaves("component", "host")))
	message := fmt.Sprintf("Pulled image registry.example/%s:%s in %d ms", b.words(2, "/"), b.random(hexDigits, 12), b.IntN(9000))
	return b.finish(app, envelope("v1", "Event", nested(1, b.metadata(pod+"."+b.unique(hexDigits, 16), namespace), managed),
		nested(2, texts("Pod", namespace, pod, b.uid(), "v1")), text(3, "Pulled"), text(4, message), nested(5, texts("kubelet", node)),
		b.timestamp(6), b.timestamp(7), number(8, 1), text(9, "Normal"), text(14, "kubelet"), text(15, node)))
}
