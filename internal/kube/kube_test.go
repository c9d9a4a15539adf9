package kube_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
)

var claim = kube.Object{
	APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: "shop", Name: "data-db-0", UID: "u1", Deleting: true,
	Owners:    []kube.Owner{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db", UID: "u2", Controller: true}, {APIVersion: "v1", Kind: "Pod", Name: "db-0", UID: "u3"}},
	OfService: true,
}

// inCBOR converts JSON with the API server's options.
func inCBOR(t testing.TB, text []byte) []byte {
	var tree any
	if err := json.Unmarshal(text, &tree); err != nil {
		t.Fatal(err)
	}
	mode, err := cbor.EncOptions{String: cbor.StringToByteString}.EncMode()
	if err != nil {
		t.Fatal(err)
	}
	item, err := mode.Marshal(tree)
	if err != nil {
		t.Fatal(err)
	}
	return append([]byte{0xd9, 0xd9, 0xf7}, item...)
}

func TestEveryFormIsRecognized(t *testing.T) {
	check := func(value []byte, want kube.Object) {
		t.Helper()
		if got, ok := kube.Recognize(value); !ok || !reflect.DeepEqual(got, want) {
			t.Errorf("%q is %+v, %v; want %+v", value, got, ok, want)
		}
	}
	for _, o := range []kube.Object{claim, {APIVersion: "v1", Kind: "Namespace", Name: "shop", UID: "u"}} {
		check(kubevalue.Protobuf(o, "x"), o)
		check(kubevalue.JSON(o, "x"), o)
		check(inCBOR(t, kubevalue.JSON(o, "x")), o)
		check(kubevalue.Encrypted(o, "x"), kube.Object{Encrypted: true})
	}
	allocation := kube.Object{APIVersion: "v1", Kind: "RangeAllocation"}
	check(kubevalue.Protobuf(allocation, ""), allocation)
	check([]byte(`{"Kind":5,"apiVersion":"a/v1","kind":"A","metadata":{"uid":"u","deletionTimestamp":null},"metaData":{"uid":"v"}}`),
		kube.Object{APIVersion: "a/v1", Kind: "A", UID: "u"})
}

var plainValues = []string{
	"", "k8s", "k8s\x00", "k8s\x00\xff\xff", "text", "{", "\xd9\xd9\xf7\x01", `["apiVersion","kind","metadata","uid"]`,
	`{"uid":"u","kind":"user","metadata":{"a":1}}`,
	`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"manifest"}}`,
	"apiVersion: v1\nkind: Pod\nmetadata:\n  uid: u\n",
}

func TestPlainValuesAreRejectedWithoutAnAllocation(t *testing.T) {
	for _, text := range plainValues {
		value := []byte(text)
		allocations := testing.AllocsPerRun(10, func() {
			if o, ok := kube.Recognize(value); ok {
				t.Fatalf("%q is %+v", value, o)
			}
		})
		if allocations > 0 {
			t.Errorf("%q takes %v allocations", value, allocations)
		}
	}
}

func TestLookalikesAreRejected(t *testing.T) {
	whole := kubevalue.Protobuf(claim, "")
	for _, text := range []string{
		`{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p"},"spec":{"uid":"u"}}`,
		`{"object":{"apiVersion":"v1","kind":"Pod","metadata":{"uid":"u"}}}`,
		`{"apiVersion":"v1","kind":"Pod","metadata":{"uid":7}}`,
		`{"apiVersion":"v1","kind":"Pod","metadata":{"uid":"u"}} and more`,
		string(whole[:len(whole)/2]),
	} {
		if o, ok := kube.Recognize([]byte(text)); ok {
			t.Errorf("%q is %+v", text, o)
		}
	}
}

func TestProvider(t *testing.T) {
	for value, want := range map[string]string{
		"k8s:enc:aescbc:v1:key1:\x00:\x01": "aescbc:v1", "k8s:enc:kms:v2:vault:\x0a": "kms:v2",
		"k8s:enc:" + strings.Repeat("x", 100) + ":v1:": "", "a:b:c": "",
	} {
		if got := kube.Provider([]byte(value)); got != want {
			t.Errorf("%q has the provider %q, want %q", value, got, want)
		}
	}
}

func FuzzRecognize(f *testing.F) {
	for _, text := range plainValues {
		f.Add([]byte(text))
	}
	f.Add(kubevalue.Protobuf(claim, "x"))
	f.Add(kubevalue.JSON(claim, "x"))
	f.Add(inCBOR(f, kubevalue.JSON(claim, "x")))
	f.Add(kubevalue.Encrypted(claim, "x"))
	f.Fuzz(func(t *testing.T, value []byte) {
		o, ok := kube.Recognize(value)
		if !ok || o.Encrypted {
			return
		}
		if again, _ := kube.Recognize(kubevalue.Protobuf(o, "")); again.Kind != o.Kind || again.UID != o.UID || len(again.Owners) != len(o.Owners) {
			t.Errorf("%+v is written and read as %+v", o, again)
		}
	})
}

func BenchmarkRejectJSON(b *testing.B) {
	value := []byte(`{` + strings.Repeat(`"name":"a value of an application",`, 30) + `"id":1}`)
	for b.Loop() {
		kube.Recognize(value)
	}
}
