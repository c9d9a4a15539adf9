package kubeobject

import (
	"bytes"
	"encoding/base64"
	"os"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
)

// readSample returns a value that kube-apiserver wrote.
func readSample(t testing.TB, name string) []byte {
	value, err := os.ReadFile("testdata/" + name + ".value")
	if err != nil {
		t.Fatal(err)
	}
	return value
}

// changedLines returns the lines that a diff removes and adds.
func changedLines(hunks string) (changed string) {
	for line := range strings.Lines(hunks) {
		if line[0] == '+' || line[0] == '-' {
			changed += line
		}
	}
	return changed
}

func TestScalingIsAShortDiff(t *testing.T) {
	hunks := DiffValues(readSample(t, "deployment"), readSample(t, "deployment-scaled"), false)
	const want = "-  generation: 1\n+  generation: 2\n-  replicas: 3\n+  replicas: 5\n"
	if changedLines(hunks) != want || strings.Count(hunks, "\n") > 20 {
		t.Errorf("the diff is:\n%s", hunks)
	}
}

func TestObjectsAreYAML(t *testing.T) {
	for name, want := range map[string]string{
		"deployment":  "      containers:\n      - image: nginx:1.27\n",
		"custom-cbor": "spec:\n  big: 9007199254740993\n  list:\n  - 1\n  - null\n  - {}\n  \"on\": \"yes\"\n  ratio: 0.25\n  text: |-\n    größe\n    zwei\n",
	} {
		if text := ValueText(readSample(t, name), false); !strings.Contains(text, want) || strings.Contains(text, "managedFields") {
			t.Errorf("%s is:\n%s", name, text)
		}
	}
}

func TestOtherValues(t *testing.T) {
	deep := strings.Repeat("[", 5000) + strings.Repeat("]", 5000)
	deepObject := `{"apiVersion":"v1","kind":"Secret","metadata":{"uid":"u"},"data":` + deep + `}`
	for value, want := range map[string]string{
		` {"z":1.50,"a":[1e3,"\u0041<\"[["]}`: "{\n  \"z\": 1.50,\n  \"a\": [\n    1e3,\n    \"\\u0041<\\\"[[\"\n  ]\n}\n",
		"":                                    "",
		" 12 ":                                " 12 ",
		`{"a":1} {"a":2}`:                     `{"a":1} {"a":2}`,
		"\xff\x00":                            "\xff\x00",
		"k8s:enc:kms:v2:vault:\x01\x02":       "(encrypted by Kubernetes with kms:v2, 23 bytes)\n",
		deep:                                  deep,
		deepObject:                            "(v1 Secret of 10066 bytes that cannot be shown: it is nested too deeply)\n",
	} {
		if got := ValueText([]byte(value), false); got != want {
			t.Errorf("%.100q is %.100q, want %.100q", value, got, want)
		}
	}
}

func TestAnObjectWithTooManyNodesForYAMLIsJSON(t *testing.T) {
	ending := func(last string) []byte {
		return []byte(`{"apiVersion":"a/v1","kind":"A","metadata":{"uid":"u"},"list":[` + strings.Repeat("1,", maxYAMLNodes) + last + `]}`)
	}
	if got := changedLines(DiffValues(ending("2"), ending("3"), false)); got != "-    2\n+    3\n" {
		t.Errorf("the diff is %.200q", got)
	}
}

func TestAChangeThatDoesNotShowIsNamed(t *testing.T) {
	o := kube.Object{APIVersion: "v1", Kind: "ConfigMap", Name: "a", UID: "u"}
	managed := bytes.Replace(kubevalue.JSON(o, "x"), []byte(`"uid"`), []byte(`"managedFields":[{"manager":"kubectl"}],"uid"`), 1)
	for _, c := range []struct {
		before, after []byte
		want          string
	}{
		{[]byte(`{"a":1}`), []byte(`{"a":1}`), ""},
		{[]byte(`{"a":1}`), []byte(`{"a": 1}`), "(only white space or the encoding changed)\n"},
		{kubevalue.Protobuf(o, "x"), kubevalue.JSON(o, "x"), "(only white space or the encoding changed)\n"},
		{kubevalue.Protobuf(o, "x"), managed, "(only metadata.managedFields changed)\n"},
		{[]byte("k8s:enc:aesgcm:v1:k:a"), []byte("k8s:enc:aesgcm:v1:k:b"), "(the value changed) (encrypted by Kubernetes with aesgcm:v1, 21 bytes)\n"},
	} {
		if got := DiffValues(c.before, c.after, false); got != c.want {
			t.Errorf("from %q to %q: %q, want %q", c.before, c.after, got, c.want)
		}
	}
}

func TestSecretsAreHiddenUnlessAskedFor(t *testing.T) {
	inJSON := func(password string) []byte {
		return []byte(`{"kind":"Secret","apiVersion":"v1","metadata":{"uid":"u","annotations":{"owner":"team",` +
			`"example.com/original":"{\"data\":\"` + password + `\"}"}},"stringData":{"user":"alice","password":"` + password + `"},"novelty":"alice"}`)
	}
	for _, c := range []struct {
		before, after []byte
		annotation    string
	}{
		{readSample(t, "secret"), readSample(t, "secret-rotated"), "kubectl.kubernetes.io/last-applied-configuration"},
		{inJSON("first-example"), inJSON("other-example"), "example.com/original"},
	} {
		hunks := DiffValues(c.before, c.after, false)
		want := "-    " + c.annotation + ": (hidden)\n+    " + c.annotation + ": (hidden, changed)\n"
		if changed := changedLines(hunks); strings.Replace(changed, want, "", 1) != "-  password: (hidden)\n+  password: (hidden, changed)\n" {
			t.Errorf("the diff is:\n%s", hunks)
		}
		all := func(show bool) string {
			return ValueText(c.before, show) + DiffValues(c.before, c.after, show) + DiffValues(nil, c.after, show) + DiffValues(c.before, nil, show)
		}
		for _, secret := range []string{"alice", "first-example", "other-example"} {
			if text := all(false); strings.Contains(text, secret) || strings.Contains(text, base64.StdEncoding.EncodeToString([]byte(secret))) {
				t.Errorf("%s shows in:\n%s", secret, text)
			}
			if text := all(true); !strings.Contains(text, secret) || strings.Contains(text, "(hidden") {
				t.Errorf("%s does not show in:\n%s", secret, text)
			}
		}
	}
}

func TestNoCopyOfASecretShows(t *testing.T) {
	const secret, manifest = `"apiVersion":"v1","kind":"Secret"`, `{"apiVersion":"v1","kind":"Secret","stringData":{"a":"COPY"}}`
	const custom = `"apiVersion":"example.com/v1","kind":"Bundle"`
	for _, fields := range []string{
		secret + `,"metadata":{"uid":"u","annotations":{"objectset.rio.cattle.io/applied":"H4sICOPY"}}`,
		secret + `,"metadata":{"uid":"u","annotations":{"original":"data:\n  a: COPY"},"labels":{"token":"COPY"}}`,
		custom + `,"metadata":{"uid":"u","annotations":{"applied":"COPY"}},"spec":{"manifest":` + manifest + `}`,
		custom + `,"metadata":{"uid":"u"},"spec":{"resources":[1,` + manifest + `]}`,
	} {
		value := []byte("{" + fields + "}")
		other := bytes.ReplaceAll(value, []byte("COPY"), []byte("COPY2"))
		text := ValueText(value, false) + DiffValues(value, other, false)
		if strings.Contains(text, "COPY") || !strings.Contains(text, "(hidden, changed)") || !HasSecret(value) {
			t.Errorf("%s shows as:\n%s", value, text)
		}
	}
	owned := kubevalue.JSON(kube.Object{APIVersion: "v1", Kind: "Pod", UID: "u", Owners: []kube.Owner{{APIVersion: "v1", Kind: "Secret", Name: "s"}}}, "shown")
	if text := ValueText(owned, false); strings.Contains(text, "hidden") || HasSecret(owned) {
		t.Errorf("a reference to a Secret shows as:\n%s", text)
	}
}

func FuzzDiff(f *testing.F) {
	f.Add(readSample(f, "secret"), readSample(f, "secret-rotated"))
	f.Add(readSample(f, "custom-cbor"), readSample(f, "service"))
	f.Add([]byte(`{"a":[1]}`), kubevalue.JSON(kube.Object{APIVersion: "v1", Kind: "Secret", UID: "u"}, "x"))
	f.Fuzz(func(t *testing.T, before, after []byte) {
		if text := DiffValues(before, after, false); (text == "") != bytes.Equal(before, after) {
			t.Errorf("from %q to %q: %q", before, after, text)
		}
	})
}
