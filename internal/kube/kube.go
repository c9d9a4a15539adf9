// Package kube recognizes the values that Kubernetes' API server stores. It reads only their envelope and their
// metadata. It never imports Kubernetes' modules, or slows down other values.
package kube

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"

	"github.com/fxamacker/cbor/v2"

	"github.com/hawser-kv/hawser/proto/fields"
)

// The first bytes of each form of a stored object.
var (
	encryptedPrefix = []byte("k8s:enc:")
	protobufPrefix  = []byte("k8s\x00")
	cborPrefix      = []byte{0xd9, 0xd9, 0xf7}
	jsonPrefix      = []byte("{")
)

// Object is the identity of a stored object, and the metadata that decides its lifetime.
type Object struct {
	// Encrypted says that nothing else is known.
	Encrypted bool

	APIVersion, Kind, Namespace, Name string
	// UID is empty in the API server's own records, such as its allocations of addresses.
	UID    string
	Owners []Owner
	// Deleting says that the object has a deletionTimestamp.
	Deleting bool
	// OfService says that a label or an annotation marks the object as endpoints that Kubernetes derives from a Service.
	OfService bool
}

// Owner is an entry of an object's ownerReferences.
type Owner struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Name       string `json:"name"`
	UID        string `json:"uid"`
	Controller bool   `json:"controller,omitempty"`
}

// Recognize reports whether a value is an object as the API server stores it: in protobuf, JSON or CBOR, or
// encrypted. JSON and CBOR must have a UID, which a manifest lacks. Other values are rejected without an allocation,
// unless they name all the fields of an object. The result shares no memory with the value.
func Recognize(value []byte) (Object, bool) {
	if bytes.HasPrefix(value, encryptedPrefix) {
		return Object{Encrypted: true}, true
	}
	body, isProtobuf := Body(value)
	switch {
	case isProtobuf:
		return recognizeProtobuf(value, body)
	case bytes.HasPrefix(body, jsonPrefix):
		return recognizeJSON(body)
	}
	return Object{}, false
}

// Body returns an object without its envelope: a protobuf message, or else JSON. The value must be one that
// Recognize accepts, and not encrypted.
func Body(value []byte) (body []byte, isProtobuf bool) {
	if envelope, ok := bytes.CutPrefix(value, protobufPrefix); ok {
		return fields.FindField(envelope, unknownRaw), true
	}
	if item, ok := bytes.CutPrefix(value, cborPrefix); ok {
		return cborToJSON(item), false
	}
	return value, false
}

// Provider returns the name and version of the provider that encrypted a value, such as "aescbc:v1".
// It is empty if the value names none.
func Provider(value []byte) string {
	rest, ok := bytes.CutPrefix(value, encryptedPrefix)
	const longest = 32 // keeps ciphertext out of the result
	parts := bytes.SplitN(rest[:min(len(rest), longest)], []byte(":"), 3)
	if !ok || len(parts) < 3 {
		return ""
	}
	return string(parts[0]) + ":" + string(parts[1])
}

// EncryptionKey returns the provider and the name of the key that encrypted a value, such as "aescbc:v1:key1".
// It is empty if the value is not encrypted.
func EncryptionKey(value []byte) string {
	provider := Provider(value)
	if provider == "" {
		return ""
	}
	name, _, _ := bytes.Cut(value[len(encryptedPrefix)+len(provider)+1:], []byte(":"))
	return provider + ":" + string(name)
}

// cborMode reads what the API server writes: its strings are byte strings, and only a value's size limits the rest.
// The options are constant and valid.
var cborMode, _ = cbor.DecOptions{
	DefaultMapType:           reflect.TypeFor[map[string]any](),
	DefaultByteStringType:    reflect.TypeFor[string](),
	ByteStringToString:       cbor.ByteStringToStringAllowedWithExpectedLaterEncoding,
	ByteStringExpectedFormat: cbor.ByteStringExpectedBase64,
	MaxNestedLevels:          10000,
	MaxArrayElements:         math.MaxInt32,
	MaxMapPairs:              math.MaxInt32,
}.DecMode()

// cborToJSON returns nil unless the item has a form in JSON and may be an object.
func cborToJSON(item []byte) []byte {
	if !namesRequiredFields(item) {
		return nil
	}
	var tree any
	if cborMode.Unmarshal(item, &tree) != nil {
		return nil
	}
	text, _ := json.Marshal(tree) // nil after an error
	return text
}

// namesRequiredFields is the cheap test that spares most JSON and CBOR from being parsed.
func namesRequiredFields(value []byte) bool {
	return bytes.Contains(value, []byte("apiVersion")) && bytes.Contains(value, []byte("uid")) &&
		bytes.Contains(value, []byte("kind")) && bytes.Contains(value, []byte("metadata"))
}

func recognizeJSON(text []byte) (Object, bool) {
	if !namesRequiredFields(text) {
		return Object{}, false
	}
	// A struct would ignore case, and a custom resource may have a field "Kind" of its own.
	var top map[string]json.RawMessage
	var o Object
	var meta struct {
		Namespace, Name, UID string
		OwnerReferences      []Owner
		DeletionTimestamp    *string
		Labels, Annotations  map[string]string
	}
	if json.Unmarshal(text, &top) != nil || json.Unmarshal(top["apiVersion"], &o.APIVersion) != nil ||
		json.Unmarshal(top["kind"], &o.Kind) != nil || json.Unmarshal(top["metadata"], &meta) != nil ||
		o.APIVersion == "" || o.Kind == "" || meta.UID == "" {
		return Object{}, false
	}
	o.Namespace, o.Name, o.UID = meta.Namespace, meta.Name, meta.UID
	o.Owners, o.Deleting = meta.OwnerReferences, meta.DeletionTimestamp != nil
	for _, entries := range []map[string]string{meta.Labels, meta.Annotations} {
		for name, value := range entries {
			o.OfService = o.OfService || marksEndpoints(name, value)
		}
	}
	return o, true
}
