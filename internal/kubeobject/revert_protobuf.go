package kubeobject

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/kube"
)

const (
	// A stored value is a magic number and an envelope, of which one field is the object.
	magicBytes, envelopeObject = 4, 2
	metadataMessage            = "meta/v1.ObjectMeta"
)

// protobuf is Value for protobuf. It copies the bytes of whole fields, and so keeps those that the schema lacks.
// taken has the top-level fields that come from the earlier version.
func (r *Reversion) protobuf(taken []string) ([]byte, error) {
	var s splitter
	liveBody, _ := kube.Body(r.live.value)
	earlierBody, _ := kube.Body(r.earlier.value)
	object, earlier := s.split(liveBody), s.split(earlierBody)
	known := loadSchema().messages[messageOf(r.live.Object)]
	specID := known.numberOf("spec")
	liveSpec := s.split(object.content(specID))
	for _, name := range taken {
		object[known.numberOf(name)] = earlier[known.numberOf(name)]
	}
	if slices.Contains(taken, "spec") {
		spec := s.split(object.content(specID))
		for _, path := range r.fields[bound] {
			id := loadSchema().messages[known[specID].typeName].numberOf(strings.TrimPrefix(path, "spec."))
			spec[id] = liveSpec[id]
		}
		object.set(specID, spec)
	}

	metadataID := known.numberOf("metadata")
	metadata := s.split(object.content(metadataID))
	for name, value := range r.metadata {
		metadata[loadSchema().messages[metadataMessage].numberOf(name)] = encodeMetadata(value)
	}
	object.set(metadataID, metadata)
	envelope := s.split(r.live.value[magicBytes:])
	envelope.set(envelopeObject, object)
	return slices.Concat(r.live.value[:magicBytes], envelope.join()), s.err
}

// numberOf returns 0 if the message has no such field.
func (m message) numberOf(name string) protowire.Number {
	for id, f := range m {
		if f.name == name {
			return id
		}
	}
	return 0
}

// encodeMetadata encodes the generation, or a map of strings.
func encodeMetadata(value any) (encoded []wireValue) {
	if number, isNumber := value.(json.Number); isNumber {
		n, _ := number.Int64() // plusOne has made it.
		return []wireValue{{isNumber: true, number: n}}
	}
	entries := value.(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		entry := wireFields{1: {{content: []byte(name)}}, 2: {{content: []byte(entries[name].(string))}}}
		encoded = append(encoded, wireValue{content: entry.join()})
	}
	return encoded
}

// wireFields has the occurrences of each field of a message.
type wireFields map[protowire.Number][]wireValue

// splitter takes messages apart, and keeps its first error.
type splitter struct{ err error }

func (s *splitter) split(data []byte) wireFields {
	fields := wireFields{}
	s.err = cmp.Or(s.err, eachField(data, func(id protowire.Number, v wireValue) error {
		fields[id] = append(fields[id], v)
		return nil
	}))
	return fields
}

func (f wireFields) content(id protowire.Number) []byte {
	if len(f[id]) == 0 {
		return nil
	}
	return f[id][0].content
}

func (f wireFields) set(id protowire.Number, inner wireFields) {
	f[id] = []wireValue{{content: inner.join()}}
}

// join writes the fields in the order of their numbers, as Kubernetes does.
func (f wireFields) join() (data []byte) {
	for _, id := range slices.Sorted(maps.Keys(f)) {
		for _, v := range f[id] {
			if v.isNumber {
				data = protowire.AppendVarint(protowire.AppendTag(data, id, protowire.VarintType), uint64(v.number))
			} else {
				data = protowire.AppendBytes(protowire.AppendTag(data, id, protowire.BytesType), v.content)
			}
		}
	}
	return data
}
