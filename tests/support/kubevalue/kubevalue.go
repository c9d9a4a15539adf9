// Package kubevalue builds values as Kubernetes' API server stores them, without Kubernetes' modules.
// Each takes a payload, which tells the versions of an object apart and gives it a size.
package kubevalue

import (
	"crypto/sha256"
	"encoding/json"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/kube"
)

// annotation holds the payload.
const annotation = "example.com/payload"

// An object that is OfService has this label.
const sliceLabel, sliceController = "endpointslice.kubernetes.io/managed-by", "endpointslice-controller.k8s.io"

// deletionTime is the deletionTimestamp of an object that is being deleted.
var deletionTime = time.Date(2026, 1, 31, 8, 30, 0, 0, time.UTC)

// Protobuf returns an object as built-in kinds are stored. A payload that is not empty becomes an annotation.
func Protobuf(o kube.Object, payload string) []byte {
	meta := slices.Concat(field(1, o.Name), field(3, o.Namespace), field(5, o.UID))
	if o.Deleting {
		seconds := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), uint64(deletionTime.Unix()))
		meta = append(meta, field(9, seconds)...)
	}
	if o.OfService {
		meta = append(meta, field(11, field(1, sliceLabel), field(2, sliceController))...)
	}
	if payload != "" {
		meta = append(meta, field(12, field(1, annotation), field(2, payload))...)
	}
	for _, owner := range o.Owners {
		controller := protowire.AppendVarint(protowire.AppendTag(nil, 6, protowire.VarintType), protowire.EncodeBool(owner.Controller))
		meta = append(meta, field(13, field(1, owner.Kind), field(3, owner.Name), field(4, owner.UID), field(5, owner.APIVersion), controller)...)
	}
	return slices.Concat([]byte("k8s\x00"), field(1, field(1, o.APIVersion), field(2, o.Kind)), field(2, field(1, meta)), field(3, ""), field(4, ""))
}

func field[T string | []byte](number protowire.Number, parts ...T) []byte {
	var content []byte
	for _, part := range parts {
		content = append(content, part...)
	}
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), content)
}

// JSON returns an object as custom resources are stored. A payload that is not empty becomes an annotation.
func JSON(o kube.Object, payload string) []byte {
	meta := map[string]any{"name": o.Name, "uid": o.UID}
	if o.Namespace != "" {
		meta["namespace"] = o.Namespace
	}
	if o.Deleting {
		meta["deletionTimestamp"] = deletionTime
	}
	if payload != "" {
		meta["annotations"] = map[string]string{annotation: payload}
	}
	if len(o.Owners) > 0 {
		meta["ownerReferences"] = o.Owners
	}
	if o.OfService {
		meta["labels"] = map[string]string{sliceLabel: sliceController}
	}
	text, err := json.Marshal(map[string]any{"apiVersion": o.APIVersion, "kind": o.Kind, "metadata": meta})
	if err != nil {
		panic(err)
	}
	return append(text, '\n')
}

// Encrypted returns a value in the envelope of the provider aescbc. It has the size of ciphertext, differs for each
// object and payload, and cannot be decrypted.
func Encrypted(o kube.Object, payload string) []byte {
	plain := Protobuf(o, payload)
	noise := sha256.Sum256(plain)
	return append([]byte("k8s:enc:aescbc:v1:key1:"), slices.Repeat(noise[:], len(plain)/len(noise)+1)...)
}
