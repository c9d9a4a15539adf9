package fields

import (
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"
)

// Reader takes untagged fields off the front of Rest. One that is cut off or malformed sets Bad and
// empties Rest, so a decoder checks once, at its end.
type Reader struct {
	Rest []byte
	Bad  bool
}

// Uvarint takes a varint in its shortest form.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if n != protowire.SizeVarint(v) {
		r.Bad, r.Rest = true, nil
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Take takes n bytes, which alias the input.
func (r *Reader) Take(n uint64) []byte {
	if n > uint64(len(r.Rest)) {
		r.Bad, r.Rest = true, nil
		return nil
	}
	b := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return b
}

// Bytes takes a varint and so many bytes, which alias the input.
func (r *Reader) Bytes() []byte { return r.Take(r.Uvarint()) }

// Byte takes one byte.
func (r *Reader) Byte() byte {
	if b := r.Take(1); b != nil {
		return b[0]
	}
	return 0
}

// Done reports whether all fields were whole, and nothing is left.
func (r *Reader) Done() bool { return !r.Bad && len(r.Rest) == 0 }
