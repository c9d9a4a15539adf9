package mvcc

import (
	"bytes"
	"encoding/binary"
	"errors"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/proto/fields"
)

// ErrMalformedThresholds means that bytes are not what Encode wrote.
var ErrMalformedThresholds = errors.New("malformed GC thresholds")

// Encode returns the thresholds for a message: for each span, its start after its length, and its
// revision, which must not be negative. Numbers are unsigned varints.
func (t Thresholds) Encode() (out []byte) {
	for s := range t.Spans(nil, nil) {
		out = binary.AppendUvarint(protowire.AppendBytes(out, s.Start), uint64(s.Revision))
	}
	return out
}

// DecodeThresholds is the inverse of Encode. No bytes give the zero value.
func DecodeThresholds(data []byte) (Thresholds, error) {
	if len(data) == 0 {
		return Thresholds{}, nil
	}
	var b thresholdsBuilder
	var previous []byte
	for r := (fields.Reader{Rest: bytes.Clone(data)}); len(r.Rest) > 0; {
		start, revision := r.Bytes(), int64(r.Uvarint())
		inOrder := len(b) == 0 && len(start) == 0 || len(b) > 0 && bytes.Compare(previous, start) < 0
		if r.Bad || !inOrder || revision < 0 {
			return Thresholds{}, ErrMalformedThresholds
		}
		b.add(start, revision)
		previous = start
	}
	return b.thresholds(), nil
}
