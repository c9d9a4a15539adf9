package mvcc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
)

// ErrMalformedThresholds means that bytes are not what Encode or StageThresholds wrote.
var ErrMalformedThresholds = errors.New("malformed GC thresholds")

// Encode returns the thresholds for a message: for each span, its start after its length, and its
// revision, which must not be negative. Numbers are unsigned varints.
func (t Thresholds) Encode() (out []byte) {
	for s := range t.Spans(nil, nil) {
		out = binary.AppendUvarint(appendKey(out, s.Start), uint64(s.Revision))
	}
	return out
}

// DecodeThresholds is the inverse of Encode. No bytes give the zero value.
func DecodeThresholds(data []byte) (Thresholds, error) {
	if len(data) == 0 {
		return Thresholds{}, nil
	}
	var b builder
	var previous []byte
	for data = bytes.Clone(data); len(data) > 0; {
		start, rest, ok := cutKey(data)
		revision, n := binary.Uvarint(rest)
		inOrder := len(b) == 0 && len(start) == 0 || len(b) > 0 && bytes.Compare(previous, start) < 0
		if !ok || !inOrder || n <= 0 || revision > math.MaxInt64 {
			return Thresholds{}, ErrMalformedThresholds
		}
		b.add(start, int64(revision))
		previous, data = start, rest[n:]
	}
	return b.thresholds(), nil
}

func appendKey(dst, key []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(key))), key...)
}

// cutKey is the inverse of appendKey.
func cutKey(data []byte) (key, rest []byte, ok bool) {
	length, n := binary.Uvarint(data)
	if n <= 0 || length > uint64(len(data)-n) {
		return nil, nil, false
	}
	end := n + int(length)
	return data[n:end:end], data[end:], true
}
