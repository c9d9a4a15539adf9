package wire

import (
	"math"

	"google.golang.org/protobuf/encoding/protowire"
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

// FieldWriter writes a message from its last field to its first, so the length of a nested message is
// known when it is needed. Field numbers must be valid.
type FieldWriter struct {
	// Buffer is filled from its end. While it is nil, the FieldWriter only counts.
	Buffer []byte
	// Len is the number of bytes written.
	Len int
}

// Raw writes encoded bytes.
func (w *FieldWriter) Raw(b []byte) {
	if w.Len += len(b); w.Buffer != nil {
		copy(w.Buffer[len(w.Buffer)-w.Len:], b)
	}
}

func (w *FieldWriter) tagged(tag, v uint64) {
	if w.Len += protowire.SizeVarint(tag) + protowire.SizeVarint(v); w.Buffer != nil {
		protowire.AppendVarint(protowire.AppendVarint(w.Buffer[:len(w.Buffer)-w.Len], tag), v)
	}
}

// Present writes an integer even if it is 0, as a member of a oneof is written.
func (w *FieldWriter) Present(field uint64, v int64) { w.tagged(field<<3|VarintField, uint64(v)) }

// Int writes an integer, unless it is 0.
func (w *FieldWriter) Int(field uint64, v int64) {
	if v != 0 {
		w.Present(field, v)
	}
}

// Bool writes a boolean, unless it is false.
func (w *FieldWriter) Bool(field uint64, v bool) {
	if v {
		w.Present(field, 1)
	}
}

// Bytes writes bytes, unless there are none.
func (w *FieldWriter) Bytes(field uint64, b []byte) {
	if len(b) > 0 {
		w.Raw(b)
		w.Wrap(field, w.Len-len(b))
	}
}

// Wrap makes a field of all that was written since Len had the given value.
func (w *FieldWriter) Wrap(field uint64, since int) {
	w.tagged(field<<3|BytesField, uint64(w.Len-since))
}
