// Package helm tests the chart in packaging/helm. Run it with `make helm`.
//
// Helm, kube-apiserver, kube-controller-manager and kube-scheduler are the real programs. The tests
// stand in for what needs a container runtime or a cloud: the kubelet, the pod network, cluster DNS,
// Service addresses and the volume provisioner. These act only on the objects in the API server.
//
// The test binary runs in namespaces of its own, without a route out, and every process that it
// starts ends with it.
package helm
