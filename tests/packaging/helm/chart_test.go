package helm

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const everything = "--values=testdata/everything.yaml"

// variants together use every branch of the templates.
var variants = map[string][]string{
	"default":      nil,
	"everything":   {everything},
	"cert-manager": {everything, "--set=tls.source=cert-manager"},
	"issuer":       {everything, "--set=tls.source=cert-manager,tls.certManager.issuerRef.name=own,tls.certManager.issuerRef.kind=ClusterIssuer"},
	"least": {"--set=replicaCount=1,tls.enabled=true,tls.source=secrets,tls.clientCertAuth=false,clusterToken.existingSecret=t,preStopSeconds=0",
		"--set=serviceAccount.create=false,podDisruptionBudget.enabled=false,networkPolicy.enabled=false,resources=null,backup.url=off",
		"--set=fullnameOverride=" + strings.Repeat("a", 47)},
}

func render(t *testing.T, chart string, args ...string) (objects []object) {
	t.Helper()
	text := must(runHelm(t, os.DevNull, append([]string{"template", releaseName, chart, "--namespace=rendered", "--kube-version=1.30.0"}, args...)...))(t)
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var o object
		err := documents.Decode(&o)
		if err == io.EOF {
			return objects
		}
		if check(t, err); o != nil {
			objects = append(objects, o)
		}
	}
}

// find converts the last object of a kind and a name.
func find[T any](t *testing.T, objects []object, kind, name string) (found T) {
	t.Helper()
	for _, o := range slices.Backward(objects) {
		if o["kind"] == kind && o["metadata"].(object)["name"] == name {
			check(t, json.Unmarshal(must(json.Marshal(o))(t), &found))
			return found
		}
	}
	t.Fatalf("no %s %s", kind, name)
	return found
}

func TestLint(t *testing.T) {
	requireTools(t)
	for _, args := range variants {
		must(runHelm(t, os.DevNull, append([]string{"lint", "--strict", "--kube-version=1.30.0", chart}, args...)...))(t)
	}
}

func TestBadValuesAreRejected(t *testing.T) {
	requireTools(t)
	for value, want := range map[string]string{
		"replicaCount=0":                        "replicaCount",
		"replicaCount=three":                    "replicaCount",
		"replicaCount=null":                     "replicaCount",
		"replicas=5":                            "replicas",
		"tls.enable=true":                       "enable",
		"tls.source=vault":                      "source",
		"tls.certManager.issuerRef.kind=Issuer": "name",
		"auth.enabled=yes":                      "enabled",
		"persistence.size=10":                   "size",
		"backup.url=/backups":                   "url",
		"backup.url=s3://key:secret@bucket":     "url",
		"backup.interval=often":                 "interval",
		"backup.recipients={AGE-SECRET-KEY-1}":  "recipients",
		"settings.backup-url=s3://bucket":       "backup-url",
		"proxy.replicaCount=-1":                 "replicaCount",
		"probes.liveness.failureThreshold=1":    "failureThreshold",
		"extraArgs={zone}":                      "extraArgs",
		"memberLabels.all.-disk=a":              "-disk",
		"memberLabels.byOrdinal.first.pool=a":   "first",
		"fullnameOverride=Hawser":               "fullnameOverride",
		"monitoring.alerts=true":                "needs monitoring.serviceMonitor",
		`podLabels.app\.kubernetes\.io/name=x`:  "app.kubernetes.io/name",
	} {
		_, err := runHelm(t, os.DevNull, "template", releaseName, chart, "--kube-version=1.30.0", "--set", value)
		if err == nil {
			t.Errorf("%s is accepted", value)
		} else if _, reason, _ := strings.Cut(err.Error(), "Error:"); !strings.Contains(reason, want) {
			t.Errorf("the reason does not name %q: %v", want, err)
		}
	}
}

// The test renders a package, which must contain the file that the chart only links to.
func TestAlertsAreThoseOfTheRulesFile(t *testing.T) {
	requireTools(t)
	dir := t.TempDir()
	must(runHelm(t, os.DevNull, "package", chart, "--destination", dir))(t)
	objects := render(t, must(filepath.Glob(filepath.Join(dir, "*.tgz")))(t)[0], everything)
	monitor := find[struct {
		Spec struct {
			Endpoints []struct {
				Relabelings []struct{ Replacement string }
			}
		}
	}](t, objects, "ServiceMonitor", prefix)
	job := monitor.Spec.Endpoints[0].Relabelings[0].Replacement
	text := strings.ReplaceAll(string(must(os.ReadFile("../../../packaging/monitoring/alerts.yaml"))(t)), `job=~"hawser.*"`, `job=~"`+job+`(/proxy)?"`)
	text = strings.Replace(text, `absent(etcd_network_known_peers{job=~"`+job+`(/proxy)?"`, `absent(etcd_network_known_peers{job="`+job+`"`, 1)
	var want object
	check(t, yaml.Unmarshal([]byte(text), &want))
	wantEqual(t, "rules", find[struct{ Spec object }](t, objects, "PrometheusRule", prefix).Spec, want)
	for _, group := range want["groups"].([]any) {
		for _, rule := range group.(object)["rules"].([]any) {
			if !strings.Contains(rule.(object)["expr"].(string), job) {
				t.Errorf("%s would also fire for other releases", rule.(object)["alert"])
			}
		}
	}
}

// cert-manager does not run in these tests, but the chart's own certificates do.
func TestCertManagerIsAskedForTheSameCertificates(t *testing.T) {
	requireTools(t)
	own, managed := render(t, chart, variants["everything"]...), render(t, chart, variants["issuer"]...)
	for name, issuer := range map[string]string{prefix + "-server-tls": "own", prefix + "-root-tls": "own", prefix + "-peer-tls": prefix + "-peer-ca"} {
		block, _ := pem.Decode(find[struct{ Data map[string][]byte }](t, own, "Secret", name).Data["tls.crt"])
		want := must(x509.ParseCertificate(block.Bytes))(t)
		got := find[struct {
			Spec struct {
				SecretName, CommonName string
				DNSNames, IPAddresses  []string
				IssuerRef              struct{ Name string }
			}
		}](t, managed, "Certificate", name).Spec
		wantEqual(t, name, []any{got.SecretName, got.CommonName, got.DNSNames, len(got.IPAddresses), got.IssuerRef.Name},
			[]any{name, want.Subject.CommonName, want.DNSNames, len(want.IPAddresses), issuer})
	}
}

func TestSettingsReachTheHook(t *testing.T) {
	requireTools(t)
	args := find[struct {
		Spec struct{ Template pod }
	}](t, render(t, chart, everything), "Job", prefix+"-hook").Spec.Template.Spec.Containers[0].Args
	wantEqual(t, "settings", slices.DeleteFunc(args[2:], func(arg string) bool { return strings.HasPrefix(arg, "--") }), []string{
		"planner=on", "range-max-bytes=134217728", "repair-after=10m", "replicas=3", "backup-url=s3://bucket/prefix", "backup-interval=1m",
		"backup-full-interval=12h", "backup-retention=30d", "backup-hold=off", "backup-recipients=age1first,age1second",
	})
}

func TestLabelsReachTheMembersAndTheHook(t *testing.T) {
	requireTools(t)
	objects := render(t, chart, everything)
	labels := func(kind, name string) []string {
		args := find[struct {
			Spec struct{ Template pod }
		}](t, objects, kind, name).Spec.Template.Spec.Containers[0].Args
		return slices.DeleteFunc(args, func(arg string) bool { return !strings.HasPrefix(arg, "--label=") })
	}
	wantEqual(t, "members", labels("StatefulSet", prefix), []string{"--label=disk=nvme"})
	wantEqual(t, "hook", labels("Job", prefix+"-hook"), []string{"--label=3:pool=events", "--label=4:pool=events", "--label=4:rack=7"})
}

func TestEncryptionIsTurnedOffOnlyOnRequest(t *testing.T) {
	requireTools(t)
	for values, want := range map[string]bool{"backup.url=s3://bucket": false, "backup.url=s3://bucket,backup.recipients={none}": true} {
		args := find[struct {
			Spec struct{ Template pod }
		}](t, render(t, chart, "--set="+values), "Job", prefix+"-hook").Spec.Template.Spec.Containers[0].Args
		wantEqual(t, values, slices.Contains(args, "backup-recipients=none"), want)
	}
}

// schemaOf describes a sample value.
func schemaOf(sample any) object {
	switch v := sample.(type) {
	case bool:
		return object{"type": "boolean"}
	case int:
		return object{"type": "integer"}
	case []any:
		return object{"type": "array", "items": schemaOf(v[0])}
	case object:
		if len(v) == 0 {
			return object{"type": "object", "additionalProperties": schemaOf("")}
		}
		properties := object{}
		for name, field := range v {
			properties[name] = schemaOf(field)
		}
		return object{"type": "object", "properties": properties}
	}
	return object{"type": "string"}
}

func plural(kind string) string {
	return strings.Replace(strings.ToLower(kind), "policy", "policie", 1) + "s"
}

func testObjectsAreAccepted(t *testing.T, c *cluster) {
	c.createNamespace(t, "rendered")
	submit := func(o object) error {
		group := "/apis/" + o["apiVersion"].(string)
		if group == "/apis/v1" {
			group = "/api/v1"
		}
		return c.call(http.MethodPost, group+"/namespaces/rendered/"+plural(o["kind"].(string))+"?dryRun=All&fieldValidation=Strict", o, nil)
	}
	var kinds object
	check(t, yaml.Unmarshal(must(os.ReadFile("testdata/kinds.yaml"))(t), &kinds))
	for name, spec := range kinds {
		group, kind, _ := strings.Cut(name, "/")
		check(t, c.call(http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", object{
			"metadata": object{"name": plural(kind) + "." + group},
			"spec": object{"group": group, "scope": "Namespaced", "names": object{"kind": kind, "plural": plural(kind)}, "versions": []object{
				{"name": "v1", "served": true, "storage": true, "schema": object{"openAPIV3Schema": schemaOf(object{"spec": spec})}},
			}},
		}, nil))
	}
	for name := range kinds {
		group, kind, _ := strings.Cut(name, "/")
		o := object{"apiVersion": group + "/v1", "kind": kind, "metadata": object{"name": "sample"}}
		await(t, func() error { return submit(o) })
	}
	misspelled := find[object](t, render(t, chart), "StatefulSet", prefix)
	misspelled["spec"].(object)["replica"] = 1
	wantError(t, submit(misspelled), "unknown field")
	for name, args := range variants {
		for _, o := range render(t, chart, args...) {
			if err := submit(o); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestMembersAcceptProxiesWithoutCertificatesOnlyForTheirOwn(t *testing.T) {
	requireTools(t)
	for values, want := range map[string]bool{
		"auth.enabled=true": false, "proxy.replicaCount=1,tls.enabled=true": false, "proxy.replicaCount=1,auth.enabled=true": true,
	} {
		args := find[struct {
			Spec struct{ Template pod }
		}](t, render(t, chart, "--set="+values), "StatefulSet", prefix).Spec.Template.Spec.Containers[0].Args
		wantEqual(t, values, slices.Contains(args, "--accept-proxies"), want)
	}
}
