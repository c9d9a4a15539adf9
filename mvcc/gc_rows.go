package mvcc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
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

// LoadBaseThreshold returns the revision below which no key of an engine can be read.
func LoadBaseThreshold(r pebble.Reader) (base int64, err error) {
	row, closer, err := r.Get(durable.MVCCMeta(baseName))
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the GC threshold: %w", err)
	}
	defer func() { err = errors.Join(err, closer.Close()) }()
	if len(row) != 8 || row[0]&0x80 != 0 {
		return 0, fmt.Errorf("%w: base %x", ErrMalformedThresholds, row)
	}
	return int64(binary.BigEndian.Uint64(row)), nil
}

// LoadThresholds returns the GC thresholds of an engine.
func LoadThresholds(r pebble.Reader) (Thresholds, error) {
	base, err := LoadBaseThreshold(r)
	if err != nil {
		return Thresholds{}, err
	}
	all := []Thresholds{UniformThresholds(base)}
	err = visitSpanRows(r, func(key, row []byte) error {
		s, err := decodeSpanRow(key, row)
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
	err := visitSpanRows(stored, func(key, row []byte) error {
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
	key := appendKey(durable.MVCCMeta(spanName), s.Start)
	if len(s.End) == 0 {
		return append(key, 0)
	}
	return append(append(key, 1), s.End...)
}

// decodeSpanRow returns a span whose keys alias key.
func decodeSpanRow(key, row []byte) (ThresholdSpan, error) {
	start, end, ok := cutKey(key[len(durable.MVCCMeta(spanName)):])
	if ok && len(end) > 0 && end[0] <= 1 && (end[0] == 0) == (len(end) == 1) && len(row) > 0 && row[0] == gapFormat {
		if revision, n := binary.Uvarint(row[1:]); n > 0 && n == len(row)-1 && revision <= math.MaxInt64 {
			return ThresholdSpan{start, end[1:], int64(revision)}, nil
		}
	}
	return ThresholdSpan{}, fmt.Errorf("%w: row %x: %x", ErrMalformedThresholds, key, row)
}

func visitSpanRows(r pebble.Reader, visit func(key, row []byte) error) (err error) {
	lower := durable.MVCCMeta(spanName)
	upper := bytes.Clone(lower)
	upper[len(upper)-1]++
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return fmt.Errorf("read the GC thresholds: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		row, err := it.ValueAndErr()
		if err != nil {
			return fmt.Errorf("read the GC thresholds: %w", err)
		}
		if err := visit(it.Key(), row); err != nil {
			return err
		}
	}
	return it.Error()
}
