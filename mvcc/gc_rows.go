package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/proto/fields"
)

// An engine stores a base that holds for all keys, and a row for each span above it. Spans that an
// earlier release wrote may overlap, and the highest counts. Under durable.MVCCMetaPrefix:
//
//	"forgotten"                                    -> base (8, big endian)
//	"gap." | start length | start | 0 or (1 | end) -> format (1) | threshold
const (
	baseName       = "forgotten"
	spanName       = "gap."
	gapFormat byte = 1
)

// ForgottenIn returns the revision below which no key of an engine can be read.
func ForgottenIn(r pebble.Reader) (base int64, err error) {
	row, found, err := pebblerow.Get(r, durable.MVCCMeta(baseName))
	if !found || err != nil {
		return 0, err
	}
	if len(row) != 8 || row[0]&0x80 != 0 {
		return 0, fmt.Errorf("%w: malformed GC thresholds: base %x", errCorruptRow, row)
	}
	return int64(binary.BigEndian.Uint64(row)), nil
}

// ThresholdsIn returns the GC thresholds of an engine. A malformed row is corruption.
func ThresholdsIn(r pebble.Reader) (Thresholds, error) {
	base, err := ForgottenIn(r)
	if err != nil {
		return Thresholds{}, err
	}
	all := []Thresholds{UniformThresholds(base)}
	err = visitMeta(r, spanName, func(rest, row []byte) error {
		s, err := decodeSpanRow(rest, row)
		all = append(all, ThresholdsWithin(s.Start, s.End, s.Revision, 0))
		return err
	})
	return MaxThresholds(all...), err
}

// StageThresholds writes to b the rows in which t differs from those of stored. No key of t is below base.
func StageThresholds(b pebble.Writer, stored pebble.Reader, t Thresholds, base int64) error {
	kept := map[string][]byte{}
	for s := range t.Spans(nil, nil) {
		if s.Revision > base {
			kept[string(spanRowKey(s))] = binary.AppendUvarint([]byte{gapFormat}, uint64(s.Revision))
		}
	}
	err := visitMeta(stored, spanName, func(rest, row []byte) error {
		key := append(durable.MVCCMeta(spanName), rest...)
		wanted, ok := kept[string(key)]
		if !ok {
			return b.Delete(key, nil)
		}
		if bytes.Equal(wanted, row) {
			delete(kept, string(key))
		}
		return nil
	})
	if err != nil {
		return err
	}
	for s := range t.Spans(nil, nil) { // in key order, so that a simulation repeats
		if key := spanRowKey(s); kept[string(key)] != nil {
			if err := b.Set(key, kept[string(key)], nil); err != nil {
				return err
			}
		}
	}
	return b.Set(durable.MVCCMeta(baseName), binary.BigEndian.AppendUint64(nil, uint64(base)), nil)
}

func spanRowKey(s ThresholdSpan) []byte {
	key := protowire.AppendBytes(durable.MVCCMeta(spanName), s.Start)
	if len(s.End) == 0 {
		return append(key, 0)
	}
	return append(append(key, 1), s.End...)
}

// decodeSpanRow takes a row's key after spanName, and returns a span whose keys alias it.
func decodeSpanRow(rest, row []byte) (ThresholdSpan, error) {
	key, value := fields.Reader{Rest: rest}, fields.Reader{Rest: row}
	start, bounded := key.Bytes(), key.Byte()
	format, revision := value.Byte(), int64(value.Uvarint())
	if key.Bad || bounded > 1 || (bounded == 0) != key.Done() || format != gapFormat || !value.Done() || revision < 0 {
		return ThresholdSpan{}, fmt.Errorf("%w: malformed GC thresholds: row %x: %x", errCorruptRow, rest, row)
	}
	return ThresholdSpan{start, key.Rest, revision}, nil
}
