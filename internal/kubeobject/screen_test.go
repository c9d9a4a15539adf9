package kubeobject

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
)

// wantObstacle screens some objects, and matches the obstacle of the one at a path. The namespace shop is alive.
func wantObstacle(t *testing.T, returning, live objects, path, pattern string) {
	t.Helper()
	live["namespaces/shop"] = object("Namespace", `"spec":{}`)
	s := NewScreen(NewDefinitions(having(live), root), false)
	for path, value := range returning {
		s.Add([]byte(root+path), value, 1)
	}
	got, err := s.Obstacle(t.Context(), []byte(root+path))
	if err != nil || (got == "") != (pattern == "") || !regexp.MustCompile(pattern).MatchString(got) {
		t.Errorf("%s has the obstacle %q, want %q: %v", path, got, pattern, err)
	}
}

func TestACustomResourceNeedsADefinitionThatStoresItsVersion(t *testing.T) {
	const path, definitionPath = "example.com/widgets/shop/w", definitionsFolder + "widgets.example.com"
	widget := kubevalue.JSON(kube.Object{APIVersion: "example.com/v1", Kind: "Widget", Namespace: "shop", Name: "w", UID: "w"}, "")
	define := func(kind, scope, version, stored string) []byte {
		return object("CustomResourceDefinition", fmt.Sprintf(
			`"spec":{"names":{"kind":%q},"scope":%q,"versions":[{"name":%q,"served":false},{"name":"v2"}]},"status":{"storedVersions":[%q]}`, kind, scope, version, stored))
	}
	for _, c := range []struct {
		definition []byte
		want       string
	}{
		{define("Widget", "Namespaced", "v1", "v1"), ""},
		{define("Widget", "Namespaced", "v1", "v2"), `no longer stores version "v1"`},
		{define("Widget", "Namespaced", "v3", "v2"), `no longer stores version "v1"`},
		{define("Widget", "Cluster", "v1", "v1"), "another kind or scope"},
		{define("Gadget", "Namespaced", "v1", "v1"), "another kind or scope"},
		{deleting, "is deleted"},
		{encrypted, "cannot be read"},
	} {
		wantObstacle(t, objects{path: widget}, objects{definitionPath: c.definition}, path, c.want)
		wantObstacle(t, objects{path: widget, definitionPath: c.definition}, objects{}, path, c.want)
	}
	wantObstacle(t, objects{path: widget}, objects{}, path, "is deleted")
}

func TestAnOwnerIsFoundWhateverItsResourceIsCalled(t *testing.T) {
	const path = "pods/shop/p"
	for ownerPath, owner := range map[string]kube.Owner{
		"controllers/shop/o":        {APIVersion: "v1", Kind: "ReplicationController"},
		"minions/o":                 {APIVersion: "v1", Kind: "Node"},
		"services/specs/shop/o":     {APIVersion: "v1", Kind: "Service"},
		"services/endpoints/shop/o": {APIVersion: "v1", Kind: "Endpoints"},
		"ingress/shop/o":            {APIVersion: "networking.k8s.io/v1", Kind: "Ingress"},
		"networkpolicies/shop/o":    {APIVersion: "networking.k8s.io/v1", Kind: "NetworkPolicy"},
		"storageclasses/o":          {APIVersion: "storage.k8s.io/v1", Kind: "StorageClass"},
		"example.com/people/o":      {APIVersion: "example.com/v1", Kind: "Human"},
		definitionsFolder + "o":     {APIVersion: "apiextensions.k8s.io/v1", Kind: "CustomResourceDefinition"},
	} {
		owner.Name, owner.UID = "o", "other"
		pod := kube.Object{APIVersion: "v1", Kind: "Pod", Namespace: "shop", UID: "p", Owners: []kube.Owner{{Kind: "Job", Name: "gone", UID: "j"}, owner}}
		returning := objects{path: kubevalue.Protobuf(pod, "")}
		wantObstacle(t, returning, objects{ownerPath: object(owner.Kind, `"spec":{}`)}, path, "")
		wantObstacle(t, returning, objects{ownerPath: encrypted}, path, "")
		wantObstacle(t, returning, objects{ownerPath: readSample(t, "deployment")}, path, "garbage collector")
		wantObstacle(t, returning, objects{}, path, "garbage collector")
	}
}

func TestAnOwnerThatIsNotInTheStore(t *testing.T) {
	owned := func(uid, owner string) []byte {
		return kubevalue.Protobuf(kube.Object{APIVersion: "v1", Kind: "Pod", Namespace: "shop", UID: uid,
			Owners: []kube.Owner{{APIVersion: "example.com/v1", Kind: "Thing", Name: owner, UID: owner}}}, "")
	}
	wantObstacle(t, objects{"pods/shop/a": owned("a", "b"), "pods/shop/b": owned("b", "a")}, objects{}, "pods/shop/a", "")
	chain := objects{"pods/shop/a": owned("a", "b"), "pods/shop/b": owned("b", "gone")}
	wantObstacle(t, chain, objects{}, "pods/shop/a", `Thing "b"`)
	aggregated := objects{"apiregistration.k8s.io/apiservices/v1.example.com": object("APIService", `"spec":{"service":{"name":"s"}}`)}
	wantObstacle(t, chain, aggregated, "pods/shop/a", "")
}

func TestAnObjectNeedsAnEncryptionKeyThatIsInUse(t *testing.T) {
	const path = "secrets/shop/s"
	plain, rotated := readSample(t, "secret"), []byte("k8s:enc:aescbc:v1:key2:data")
	wantObstacle(t, objects{path: encrypted}, objects{}, path, "")
	wantObstacle(t, objects{path: encrypted}, objects{"secrets/a/a": rotated, "secrets/a/b": encrypted}, path, "")
	wantObstacle(t, objects{path: encrypted}, objects{"secrets/a/a": rotated}, path, `the encryption key "aescbc:v1:key1"`)
	wantObstacle(t, objects{path: plain}, objects{"secrets/a/a": rotated, "secrets/a/b": plain}, path, "")
	wantObstacle(t, objects{path: plain}, objects{"secrets/a/a": rotated}, path, "provider identity")
}

func TestAVolumeThatWouldBeErasedStaysAway(t *testing.T) {
	const path, claimPath = volumesFolder + "v", claimsFolder + "shop/c"
	volume := func(policy string) []byte {
		return object("PersistentVolume", `"spec":{"claimRef":{"namespace":"shop","name":"c","uid":"c"},"persistentVolumeReclaimPolicy":"`+policy+`"}`)
	}
	claim := kubevalue.Protobuf(kube.Object{APIVersion: "v1", Kind: "PersistentVolumeClaim", UID: "c"}, "")
	wantObstacle(t, objects{path: volume("Retain")}, objects{}, path, "")
	wantObstacle(t, objects{path: volume("Delete"), claimPath: claim}, objects{}, path, "")
	wantObstacle(t, objects{path: volume("Delete")}, objects{claimPath: claim}, path, "")
	wantObstacle(t, objects{path: volume("Delete")}, objects{claimPath: readSample(t, "claim")}, path, "would erase")
}

func TestAFinishedJobGetsNoPodThatWouldRun(t *testing.T) {
	const path, jobPath = "pods/shop/p", "jobs/shop/j"
	pod := func(phase string) []byte {
		return fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Pod","status":{"phase":%q},"metadata":{"namespace":"shop","uid":"p",
			"ownerReferences":[{"apiVersion":"batch/v1","kind":"Job","name":"j","uid":"other","controller":true}]}}`, phase)
	}
	for _, c := range []struct{ phase, condition, status, want string }{
		{"Running", "Complete", "True", `Job "j" has finished`},
		{"Pending", "Failed", "True", `Job "j" has finished`},
		{"Running", "Failed", "False", ""},
		{"Running", "Suspended", "True", ""},
		{"Succeeded", "Complete", "True", ""},
		{"Failed", "Complete", "True", ""},
	} {
		job := fmt.Appendf(nil, `{"apiVersion":"batch/v1","kind":"Job","metadata":{"uid":"other"},"status":{"conditions":[{"type":%q,"status":%q}]}}`, c.condition, c.status)
		wantObstacle(t, objects{path: pod(c.phase)}, objects{jobPath: job}, path, c.want)
		wantObstacle(t, objects{path: pod(c.phase), jobPath: job}, objects{}, path, c.want)
	}
}

func TestAServiceDoesNotTakeTheAddressOfAnother(t *testing.T) {
	const path, otherPath = servicesFolder + "shop/web", servicesFolder + "shop/other"
	web := readSample(t, "service")
	for spec, want := range map[string]string{
		`"clusterIP":"10.0.0.80"`:                  `cluster IP "10.0.0.80" .* "shop/other"`,
		`"clusterIPs":["fd00::1","10.0.0.80"]`:     `cluster IP "10.0.0.80" .* "shop/other"`,
		`"healthCheckNodePort":30080`:              `node port 30080 .* "shop/other"`,
		`"ports":[{"nodePort":30081}]`:             `node port 30081 .* "shop/other"`,
		`"clusterIP":"None","ports":[{"port":80}]`: "",
	} {
		wantObstacle(t, objects{path: web}, objects{otherPath: object("Service", `"spec":{`+spec+`}`)}, path, want)
	}
	wantObstacle(t, objects{path: web}, objects{path: web}, path, "")

	// Two deleted Services have had one address in turn.
	s := NewScreen(NewDefinitions(having(objects{"namespaces/shop": object("Namespace", `"spec":{}`)}), root), false)
	s.Add([]byte(root+path), web, 1)
	s.Add([]byte(root+otherPath), object("Service", `"spec":{"clusterIP":"10.0.0.80"}`), 1)
	for _, p := range []string{path, otherPath} {
		if got, err := s.Obstacle(t.Context(), []byte(root+p)); err != nil || (got == "") != (p == path) {
			t.Errorf("%s has the obstacle %q: %v", p, got, err)
		}
	}
}
