package kube

import (
	"fmt"
	"slices"
	"strings"
)

// The sizes of pods are spread evenly between these bounds.
const (
	minPodBytes  = 10_000
	maxPodBytes  = 20_000
	meanPodBytes = (minPodBytes + maxPodBytes) / 2
)

// container has the encoded parts of a container, and its entry in the managed fields.
type container struct {
	name         string
	spec, status []byte
	managed, env []string
}

// newPod builds a running pod of a deployment. Environment variables bring it to its size.
func newPod(b *builder) *template {
	// No variable takes more than this, with its managed fields.
	const variableBytes = 300
	size := minPodBytes + b.IntN(maxPodBytes-minPodBytes-variableBytes)
	app := b.words(2, "-")
	owner, ownerUID := app+"-"+b.random(nameDigits, 10), b.uid()
	labels, managedLabels := b.labels(11, "labels", 8, func() string { return b.words(1+b.IntN(2), "-") })
	annotations, managedAnnotations := b.labels(12, "annotations", size/2000, b.setting)
	meta := slices.Concat(b.metadata(owner+"-"+b.unique(nameDigits, 5), b.words(2, "-")), text(2, owner+"-"), labels, annotations,
		nested(13, text(1, "ReplicaSet"), text(3, owner), text(4, ownerUID), text(5, "apps/v1"), number(6, 1), number(7, 1)))
	managedMeta := object("f:metadata", managedAnnotations, leaves("generateName"), managedLabels, object("f:ownerReferences", item("uid", ownerUID)))

	var spec, mounts []byte
	var managedVolumes, managedMounts []string
	for range size / 5000 {
		name, path := b.words(2, "-"), "/etc/"+b.words(2, "/")
		spec = append(spec, nested(1, text(1, name), nested(2, nested(19, text(1, name+"-"+b.random(nameDigits, 10)), number(3, 0o644))))...)
		mounts = append(mounts, nested(9, text(1, name), number(2, 1), text(3, path), text(4, ""))...)
		managedVolumes = append(managedVolumes, item("name", name, object("f:configMap", leaves("defaultMode", "name")), leaves("name")))
		managedMounts = append(managedMounts, item("mountPath", path, leaves("mountPath", "name", "readOnly")))
	}
	mounts = append(mounts, nested(9, text(1, "kube-api-access-"+b.unique(nameDigits, 5)), number(2, 1), text(3, "/var/run/secrets/kubernetes.io/serviceaccount"))...)
	spec = slices.Concat(spec, text(3, "Always"), number(4, 30), text(6, "ClusterFirst"), text(8, app), text(9, app),
		text(10, "node-"+b.unique(nameDigits, 8)), text(19, "default-scheduler"), text(31, "PreemptLowerPriority"),
		nested(22, texts("node.kubernetes.io/not-ready", "Exists", "", "NoExecute"), number(5, 300)),
		nested(22, texts("node.kubernetes.io/unreachable", "Exists", "", "NoExecute"), number(5, 300)))
	containers := make([]container, 1+size/7000)
	for i := range containers {
		containers[i] = newContainer(b, mounts, managedMounts)
	}

	ip := b.address()
	conditions, managedConditions := b.conditions(2, "PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
	status := slices.Concat(text(1, "Running"), conditions, text(5, b.address()), text(6, ip), b.timestamp(7), text(9, "Burstable"), nested(12, text(1, ip)))
	kubelet := managedFields("kubelet", b.timestamp(4), object("f:status", managedConditions,
		leaves("containerStatuses", "hostIP", "hostIPs", "phase", "podIP", "startTime"), object("f:podIPs", item("ip", ip, leaves("ip")))))
	created := b.timestamp(4)

	encode := func() []byte {
		var specs, statuses []byte
		var managed []string
		for _, c := range containers {
			specs, statuses = append(specs, nested(2, c.spec)...), append(statuses, nested(8, c.status)...)
			managed = append(managed, item("name", c.name, append(c.managed, object("f:env", c.env...))...))
		}
		controller := managedFields("kube-controller-manager", created, managedMeta, object("f:spec", object("f:containers", managed...),
			leaves("dnsPolicy", "enableServiceLinks", "restartPolicy", "schedulerName", "securityContext", "serviceAccountName", "terminationGracePeriodSeconds"),
			object("f:volumes", managedVolumes...)))
		return envelope("v1", "Pod", nested(1, meta, controller, kubelet), nested(2, specs, spec), nested(3, status, statuses))
	}
	for {
		data := encode()
		if len(data) >= size {
			return b.finish(app, data)
		}
		for range max(1, (size-len(data))/variableBytes) {
			containers[b.IntN(len(containers))].addVariable(b)
		}
	}
}

func newContainer(b *builder, mounts []byte, managedMounts []string) container {
	name, repository := b.words(2, "-"), "registry.example/"+b.words(2, "/")
	image, port := repository+":"+b.random(hexDigits, 12), 1024+b.IntN(9000)
	quantities := func() []byte {
		return slices.Concat(nested(1, text(1, "cpu"), nested(2, text(1, fmt.Sprint(50*(1+b.IntN(40)), "m")))),
			nested(1, text(1, "memory"), nested(2, text(1, fmt.Sprint(64*(1+b.IntN(64)), "Mi")))))
	}
	resources := slices.Concat(quantities(), quantities())
	return container{
		name: name,
		spec: slices.Concat(texts(name, image), text(4, "--"+b.words(2, "-")+"="+b.setting()), nested(6, text(1, "http"), number(3, port), text(4, "TCP")),
			nested(8, resources), mounts, nested(11, nested(1, nested(2, text(1, "/healthz"), number(2, port), text(4, "HTTP"))), number(3, 1), number(4, 10)),
			text(13, "/dev/termination-log"), text(14, "IfNotPresent"), text(20, "File")),
		status: slices.Concat(text(1, name), nested(2, nested(2, b.timestamp(1))), number(4, 1), number(5, 0), text(6, image),
			text(7, repository+"@sha256:"+b.random(hexDigits, 64)), text(8, "containerd://"+b.unique(hexDigits, 64)), nested(11, resources), mounts),
		managed: []string{
			leaves("args", "image", "imagePullPolicy", "name", "terminationMessagePath", "terminationMessagePolicy"),
			object("f:readinessProbe", object("f:httpGet", leaves("path", "port", "scheme")), leaves("failureThreshold", "periodSeconds", "timeoutSeconds")),
			object("f:resources", object("f:limits", leaves("cpu", "memory")), object("f:requests", leaves("cpu", "memory"))),
			object("f:volumeMounts", managedMounts...),
		},
	}
}

func (c *container) addVariable(b *builder) {
	name := strings.ToUpper(b.words(2+b.IntN(2), "_"))
	value, managed := text(2, b.setting()), leaves("name", "value")
	if b.IntN(5) == 0 {
		value = nested(3, nested(4, nested(1, text(1, b.words(2, "-"))), text(2, b.words(1, ""))))
		managed = leaves("name") + "," + object("f:valueFrom", leaves("secretKeyRef"))
	}
	c.spec = append(c.spec, nested(7, text(1, name), value)...)
	c.env = append(c.env, item("name", name, managed))
}

// setting returns the value of a variable or an annotation. The share of digests and tokens decides
// how well pods compress.
func (b *builder) setting() string {
	switch n := b.IntN(100); {
	case n < 10:
		return b.random(hexDigits, 32+32*b.IntN(2))
	case n < 41:
		return b.random(base64Digits, 44+44*b.IntN(2))
	case n < 68:
		return fmt.Sprintf("https://%s.%s.svc.cluster.local:%d/%s", b.words(2, "-"), b.words(1, ""), 1024+b.IntN(9000), b.words(2, "/"))
	case n < 77:
		return fmt.Sprint(b.IntN(100_000))
	}
	return b.words(1+b.IntN(5), ",")
}
