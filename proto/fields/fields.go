// Package fields reads and writes the fields of protobuf messages and of plain binary formats, for codecs that avoid
// reflection.
package fields

import (
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// The code in fields*.go reads and writes the fields of protobuf messages and of plain binary formats, for codecs that avoid reflection.

// A tag is a field's number shifted left by three bits, plus one of these wire types.
const (
	VarintField = uint64(protowire.VarintType)
	BytesField  = uint64(protowire.BytesType)
)

// NextField takes the first field off a message. If that is malformed or has another wire type, it takes
// the whole message and returns a tag that no field has.
func NextField(message *[]byte) (tag, number uint64, content []byte) {
	tag, n := protowire.ConsumeVarint(*message)
	rest := (*message)[max(n, 0):]
	switch {
	case n < 0:
	case tag&7 == VarintField:
		number, n = protowire.ConsumeVarint(rest)
	case tag&7 == BytesField:
		content, n = protowire.ConsumeBytes(rest)
	default:
		n = -1
	}
	if n < 0 {
		*message = nil
		return math.MaxUint64, 0, nil
	}
	*message = rest[n:]
	return tag, number, content
}

// FindField returns the content of the first length-delimited field with a number, or nil.
func FindField(message []byte, field uint64) []byte {
	for len(message) > 0 {
		if tag, _, content := NextField(&message); tag == field<<3|BytesField {
			return content
		}
	}
	return nil
}

// AppendLength appends what precedes the content of a length-delimited field.
func AppendLength(b []byte, field protowire.Number, n int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.BytesType), uint64(n))
}

// AppendMessage appends a message as a field. It must have no strings, so that encoding cannot fail.
func AppendMessage(b []byte, field protowire.Number, m proto.Message) []byte {
	size := proto.Size(m)
	b = AppendLength(slices.Grow(b, protowire.SizeTag(field)+protowire.SizeBytes(size)), field, size)
	b, _ = proto.MarshalOptions{AllowPartial: true, UseCachedSize: true}.MarshalAppend(b, m)
	return b
}
