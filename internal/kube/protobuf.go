package kube

import "github.com/hawser-kv/hawser/proto/fields"

// The numbers of the fields in k8s.io/apimachinery's generated.proto files.
const (
	unknownTypeMeta = 1
	unknownRaw      = 2

	typeAPIVersion = 1
	typeKind       = 2

	// objectMetadata has this number in every kind.
	objectMetadata = 1

	metaName              = 1
	metaNamespace         = 3
	metaUID               = 5
	metaDeletionTimestamp = 9
	metaLabels            = 11
	metaAnnotations       = 12
	metaOwnerReferences   = 13

	ownerKind       = 1
	ownerName       = 3
	ownerUID        = 4
	ownerAPIVersion = 5
	ownerController = 6

	entryName  = 1
	entryValue = 2
)

func recognizeProtobuf(value, body []byte) (Object, bool) {
	typeMeta := fields.FindField(value[len(protobufPrefix):], unknownTypeMeta)
	o := Object{APIVersion: text(typeMeta, typeAPIVersion), Kind: text(typeMeta, typeKind)}
	if o.APIVersion == "" || o.Kind == "" || body == nil {
		return Object{}, false
	}
	for meta := fields.FindField(body, objectMetadata); len(meta) > 0; {
		switch tag, _, content := fields.NextField(&meta); tag {
		case metaName<<3 | fields.BytesField:
			o.Name = string(content)
		case metaNamespace<<3 | fields.BytesField:
			o.Namespace = string(content)
		case metaUID<<3 | fields.BytesField:
			o.UID = string(content)
		case metaDeletionTimestamp<<3 | fields.BytesField:
			o.Deleting = true
		case metaOwnerReferences<<3 | fields.BytesField:
			o.Owners = append(o.Owners, Owner{
				APIVersion: text(content, ownerAPIVersion), Kind: text(content, ownerKind),
				Name: text(content, ownerName), UID: text(content, ownerUID), Controller: isSet(content, ownerController),
			})
		case metaLabels<<3 | fields.BytesField, metaAnnotations<<3 | fields.BytesField:
			o.OfService = o.OfService || marksEndpoints(text(content, entryName), text(content, entryValue))
		}
	}
	return o, true
}

// isSet reports whether a message has a boolean field that is true.
func isSet(message []byte, field uint64) bool {
	for len(message) > 0 {
		tag, number, _ := fields.NextField(&message)
		if tag == field<<3 {
			return number != 0
		}
	}
	return false
}

func text(message []byte, field uint64) string { return string(fields.FindField(message, field)) }
