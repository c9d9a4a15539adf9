package guest

import (
	"bytes"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// The chart's pod gets its limits, security context, volume ownership and probes from a real kubelet.
func TestChart(t *testing.T) {
	s := newStage(t)
	s.startKubelet("dist/*-amd64.oci.tar")
	image := s.run("ctr -n k8s.io images ls -q", `localhost/hawser:\S+`)
	repository, tag, _ := strings.Cut(image, ":")
	s.write("pod.yaml", staticPod(t, onHost(t, os.Getenv("HAWSER_HELM"), "template", "db", "../../../packaging/helm/hawser", "--kube-version=1.34.0",
		"--set=replicaCount=1,image.repository="+repository+",image.tag="+tag)))
	s.run("cp /host/pod.yaml /etc/kubernetes/manifests", "")
	address := s.awaitPod(image + " 0")

	s.run(`pid=$(pgrep -x hawser); grep -E '^(Uid|CapEff|NoNewPrivs|Seccomp):' /proc/$pid/status; findmnt -N $pid -no OPTIONS /
		stat -c %g /proc/$pid/root/var/lib/hawser; curl -sS `+address+`:2381/metrics | grep ^hawser_memory_limit_bytes`,
		`^Uid:\s65532.*\nCapEff:\s0+\nNoNewPrivs:\s1\nSeccomp:\s2\nro,[^\n]*\n65532\n\S+ 2.147483648e\+09`)
	pair := `'{"key":"` + encode("kept") + `","value":"` + encode("in the pod") + `"}'`
	s.run("curl -sSf "+address+":2379/v3/kv/put -d "+pair+"; kill -KILL $pid", "revision")
	s.awaitPod(image + " 1")
	s.run("curl -sSf "+address+":2379/v3/kv/range -d "+pair, encode("in the pod"))

	// The kubelet deletes a pod's logs with it.
	s.run("exec 3<$(echo /var/log/pods/*/hawser/1.log); rm /etc/kubernetes/manifests/pod.yaml; while pgrep -x hawser; do sleep 1; done; cat <&3",
		`received signal; shutting down.*"stopped"`)
}

type object = map[string]any

// staticPod returns the first pod of the rendered chart. A static pod can refer to no other object, so
// their values are filled in, and the volume claim becomes an emptyDir.
func staticPod(t *testing.T, chart string) string {
	const name = "db-hawser-0"
	var pod, variables object
	var service string
	for documents := yaml.NewDecoder(strings.NewReader(chart)); ; {
		var d struct {
			Kind string
			Data object
			Spec struct {
				ServiceName string `yaml:"serviceName"`
				Template    struct{ Spec object }
			}
		}
		err := documents.Decode(&d)
		if errors.Is(err, io.EOF) {
			break
		}
		check(t, err)
		switch d.Kind {
		case "StatefulSet":
			pod, service = d.Spec.Template.Spec, d.Spec.ServiceName
		case "ConfigMap":
			variables = d.Data
		}
	}
	variables["POD"], variables["ETCD_INITIAL_CLUSTER_TOKEN"] = name, "token"

	container := pod["containers"].([]any)[0].(object)
	env := slices.DeleteFunc(container["env"].([]any), func(v any) bool { return variables[v.(object)["name"].(string)] != nil })
	for variable, value := range variables {
		env = append(env, object{"name": variable, "value": value})
	}
	container["env"] = env
	delete(container, "envFrom")
	delete(pod, "serviceAccountName")
	pod["hostname"], pod["subdomain"] = name, service
	pod["volumes"] = append(pod["volumes"].([]any), object{"name": "data", "emptyDir": object{}})

	var text bytes.Buffer
	check(t, yaml.NewEncoder(&text).Encode(object{"apiVersion": "v1", "kind": "Pod", "metadata": object{"name": name}, "spec": pod}))
	return text.String()
}
