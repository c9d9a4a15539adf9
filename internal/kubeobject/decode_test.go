package kubeobject

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
)

func read(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func glob(t testing.TB, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no file matches %s: %v", pattern, err)
	}
	return paths
}

func decodeObject(t *testing.T, value []byte) (map[string]any, error) {
	t.Helper()
	o, ok := kube.Recognize(value)
	if !ok {
		t.Fatalf("%q is no object", value)
	}
	return Decode(value, o)
}

// wantAsInAPI compares a value with the file of the same name that has its JSON.
func wantAsInAPI(t *testing.T, path string, adjust func(want map[string]any)) {
	t.Helper()
	var want map[string]any
	if err := decodeJSON(read(t, strings.TrimSuffix(path, filepath.Ext(path))+".json"), &want); err != nil {
		t.Fatal(err)
	}
	adjust(want)
	if got, err := decodeObject(t, read(t, path)); err != nil || !reflect.DeepEqual(got, want) {
		gotText, _ := json.Marshal(got)
		wantText, _ := json.Marshal(want)
		t.Errorf("%s: %v\n got %s\nwant %s", path, err, gotText, wantText)
	}
}

// The test data is what kube-apiserver 1.34 stored, and what it answered to a GET.
func TestStoredObjectsAreDecodedAsTheAPIShowsThem(t *testing.T) {
	for _, path := range glob(t, "testdata/*.value") {
		wantAsInAPI(t, path, func(want map[string]any) {
			// The API server adds these when it reads an object.
			delete(want["metadata"].(map[string]any), "resourceVersion")
			if want["kind"] == "PersistentVolumeClaim" {
				delete(want["status"].(map[string]any), "phase")
			}
		})
	}
}

// k8s.io/api has a sample of every kind in which every field is set.
func TestEveryFieldOfEveryKind(t *testing.T) {
	samples := os.Getenv("HAWSER_KUBE_SAMPLES")
	if samples == "" {
		t.Skip("needs the samples of k8s.io/api; run `make kube-schema`")
	}
	checked := 0
	for _, path := range glob(t, samples+"/*.pb") {
		if o, _ := kube.Recognize(read(t, path)); loadSchema().kinds[o.APIVersion+","+o.Kind] != "" {
			wantAsInAPI(t, path, func(map[string]any) {})
			checked++
		}
	}
	if t.Logf("checked %d of %d kinds", checked, len(loadSchema().kinds)); checked < len(loadSchema().kinds)*9/10 {
		t.Error("too many kinds have no sample")
	}
}

func bytesField(number protowire.Number, content ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(content...))
}

// stored returns an object of the group "v1" with a body.
func stored(kind string, body ...[]byte) []byte {
	return slices.Concat([]byte("k8s\x00"), bytesField(1, bytesField(1, []byte("v1")), bytesField(2, []byte(kind))), bytesField(2, body...))
}

func TestUnknownKindsAndFieldsAreShownByNumber(t *testing.T) {
	metadata := bytesField(1, bytesField(1, []byte("a")))
	for _, kind := range []string{"ConfigMap", "Novelty"} {
		object, err := decodeObject(t, stored(kind, metadata, bytesField(90, []byte("text")), bytesField(90, []byte{0xff}), bytesField(91), []byte{15 << 3, 7}))
		got, _ := json.Marshal(object)
		want := `{"(field 15)":[7],"(field 90)":["text","/w=="],"apiVersion":"v1","kind":"` + kind + `","metadata":{"name":"a"}}`
		if err != nil || string(got) != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

func TestMalformedBodiesAreErrors(t *testing.T) {
	for _, body := range [][]byte{{0xff}, {2<<3 | 2, 5, 1}, {1 << 3, 1}, bytesField(4, []byte("not a boolean")), bytesField(2, []byte{0xff})} {
		if object, err := decodeObject(t, stored("ConfigMap", body)); err == nil {
			t.Errorf("%q is decoded as %v", body, object)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, path := range glob(f, "testdata/*.value") {
		f.Add(read(f, path))
	}
	f.Add(kubevalue.Protobuf(kube.Object{APIVersion: "a/v1", Kind: "A", Deleting: true}, "x"))
	f.Fuzz(func(t *testing.T, value []byte) {
		if o, ok := kube.Recognize(value); ok && !o.Encrypted {
			if object, err := Decode(value, o); err == nil && object["kind"] != o.Kind {
				t.Errorf("a %s is decoded as %v", o.Kind, object)
			}
		}
	})
}
