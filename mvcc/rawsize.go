package mvcc

import (
	"hash/crc32"
	"math"

	"github.com/cockroachdb/pebble/v2"
)

// Sizes count rows before compression, and are measured without reading blob files. Pebble keeps a
// value's length and an attribute of three bits in the SSTable. The attribute is an index into
// ratioQuarters, the row's compression ratio times four. Rows of earlier releases have 0.
var ratioQuarters = [...]int{4, 6, 8, 10, 13, 17, 23, 4 * maxCompressionRatio}

// RawRowLen is the length that a version row would have without compression.
func RawRowLen(row []byte) int {
	if len(row) == 0 || row[0]>>4 != compressedFormat {
		return len(row)
	}
	v, err := decodeVersionValue(row, math.MaxInt64)
	if err != nil {
		return len(row) // its reader reports it
	}
	return len(row) - len(v.value) + max(v.valueLen(), len(v.value))
}

// ratioAttribute is a pebble.ShortAttributeExtractor. It rounds a ratio up or down by a hash of the
// key, in proportion to the distances, so that the errors of many rows cancel out.
func ratioAttribute(key []byte, prefixLen int, row []byte) (pebble.ShortAttribute, error) {
	if _, _, _, isVersion := splitVersionKey(key); !isVersion || IsHeadKey(key) {
		return 0, nil
	}
	raw := RawRowLen(row)
	if raw == len(row) {
		return 0, nil
	}
	ratio := 4 * float64(raw) / float64(len(row))
	draw := float64(crc32.Checksum(key, castagnoli)) / (1 << 32)
	for i, upper := range ratioQuarters[1:] {
		if lower := ratioQuarters[i]; ratio < float64(lower)+draw*float64(upper-lower) {
			return pebble.ShortAttribute(i), nil
		}
	}
	return pebble.ShortAttribute(len(ratioQuarters) - 1), nil
}

// estimateRawRowLen is RawRowLen without fetching the row. For one that is stored out of line, it
// can be a third off.
func estimateRawRowLen(row pebble.LazyValue) int {
	if class, outOfLine := row.TryGetShortAttribute(); outOfLine {
		return row.Len() * ratioQuarters[class] / 4
	}
	return RawRowLen(row.ValueOrHandle)
}
