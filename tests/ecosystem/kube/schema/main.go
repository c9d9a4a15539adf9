// Command schema prints the table with which internal/kubeobject decodes Kubernetes' protobuf.
// That package describes the format.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/client-go/kubernetes/scheme"
)

// table has the rest of each line, by its first word.
type table map[string]string

func main() {
	t := table{}
	for gvk, goType := range scheme.Scheme.AllKnownTypes() {
		// What cannot be listed is a request, not a stored object.
		if scheme.Scheme.Recognizes(gvk.GroupVersion().WithKind(gvk.Kind+"List")) || gvk.Kind == "RangeAllocation" {
			t[gvk.GroupVersion().String()+","+gvk.Kind] = t.typeOf(goType)
		}
	}
	fmt.Println("# Generated from k8s.io/api by `make kube-schema`. DO NOT EDIT.")
	for _, name := range slices.Sorted(maps.Keys(t)) {
		fmt.Println(strings.TrimSpace(name + " " + t[name]))
	}
}

// ownForms are the messages whose JSON is not that of their fields.
var ownForms = map[string]string{
	"Time": "time", "MicroTime": "microtime", "Duration": "duration", "Quantity": "quantity",
	"IntOrString": "intorstring", "RawExtension": "json", "FieldsV1": "json",
}

// typeOf returns the table's name for a type, and adds the messages that it needs.
func (t table) typeOf(goType reflect.Type) string {
	if reflect.PointerTo(goType).Implements(reflect.TypeFor[json.Marshaler]()) {
		if ownForms[goType.Name()] == "" {
			log.Fatalf("%v has JSON of its own: teach the decoder its form", goType)
		}
		return ownForms[goType.Name()]
	}
	switch goType.Kind() {
	case reflect.Pointer:
		return t.typeOf(goType.Elem())
	case reflect.String, reflect.Bool:
		return goType.Kind().String()
	case reflect.Int32, reflect.Int64:
		return "int"
	case reflect.Map:
		return "{}" + t.typeOf(goType.Elem())
	case reflect.Slice:
		if goType.Elem().Kind() == reflect.Uint8 {
			return "bytes"
		}
		if _, isMessage := goType.MethodByName("Marshal"); isMessage && goType.Elem().Kind() == reflect.String {
			return "strings"
		}
		return "[]" + t.typeOf(goType.Elem())
	case reflect.Struct:
		return t.message(goType)
	}
	log.Fatalf("%v is a %v: teach the decoder its form", goType, goType.Kind())
	return ""
}

func (t table) message(goType reflect.Type) string {
	folders := strings.Split(goType.PkgPath(), "/")
	name := strings.Join(folders[len(folders)-2:], "/") + "." + goType.Name()
	if _, seen := t[name]; seen {
		return name
	}
	t[name] = ""
	for field := range goType.Fields() {
		protobuf := strings.Split(field.Tag.Get("protobuf"), ",")
		if len(protobuf) < 2 || field.Name == "TypeMeta" {
			continue // The envelope has the type.
		}
		jsonName, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		if !field.Anonymous {
			jsonName = cmp.Or(jsonName, field.Name)
		}
		kind := field.Type.Kind()
		if strings.Contains(options, "omitzero") || strings.Contains(options, "omitempty") && kind != reflect.Pointer && kind != reflect.Struct {
			jsonName += "?"
		}
		fieldType := t.typeOf(field.Type)
		t[name] += fmt.Sprintf("%s:%s:%s ", protobuf[1], jsonName, fieldType)
	}
	return name
}
