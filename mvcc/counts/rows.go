package counts

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/proto/fields"
)

// The rows of this package, under durable.MVCCMetaPrefix. Numbers without a size are uvarints.
//
//	"runs.s" | start                                       -> format, boundary (0 or 1), run ID
//	"runs.c" | run ID                                      -> format, asOf, count, weight [, from, sealed, first, next, entries]
//	"runs.h" | run ID (8) | chunk number (8)               -> format, revision before, last revision, entries
//	"runs.i" | length of start | start | 0 or (1 | end)    -> format
//
// The start rows divide the keyspace. A count row is rewritten by every batch that changes its run,
// so it is named by an ID and holds no keys. From cluster version 6 it ends with history (chunks.go).
// A start counts the keys of each run that
// has no count row, or that overlaps the span of an invalid row.
const (
	rowsPrefix    = "runs."
	startPrefix   = rowsPrefix + "s"
	countPrefix   = rowsPrefix + "c"
	chunkPrefix   = rowsPrefix + "h"
	invalidPrefix = rowsPrefix + "i"

	rowFormat byte = 2
)

// ErrCorrupt is returned by Load for rows that this package did not write.
var ErrCorrupt = fmt.Errorf("counts: corrupt rows: %w", pebble.ErrCorruption)

var invalidRow = []byte{rowFormat}

func startKey(start []byte) []byte { return append(durable.MVCCMeta(startPrefix), start...) }

func appendCountKey(dst []byte, id uint64) []byte {
	return binary.AppendUvarint(append(append(dst, durable.MVCCMetaPrefix), countPrefix...), id)
}

func invalidKey(s span) []byte { return appendSpan(durable.MVCCMeta(invalidPrefix), s) }

func appendSpan(dst []byte, s span) []byte {
	dst = append(binary.AppendUvarint(dst, uint64(len(s.start))), s.start...)
	if s.end == nil {
		return append(dst, 0)
	}
	return append(append(dst, 1), s.end...)
}

func decodeSpan(p []byte) (s span, ok bool) {
	r := fields.Reader{Rest: slices.Clone(p)}
	s.start = r.Bytes()
	bounded := r.Byte()
	if bounded == 1 {
		s.end = r.Rest
	}
	return s, !r.Bad && (bounded == 1 || bounded == 0 && r.Done())
}

func appendRow(dst []byte, fields ...int64) []byte {
	return appendFields(append(dst, rowFormat), fields...)
}

func appendFields(dst []byte, fields ...int64) []byte {
	for _, f := range fields {
		dst = binary.AppendUvarint(dst, uint64(f))
	}
	return dst
}

// decodeRow reads what appendRow wrote.
func decodeRow(row []byte, fields ...*int64) (ok bool) {
	rest, ok := cutRow(row, fields...)
	return ok && len(rest) == 0
}

// cutRow is decodeRow for a row that may go on.
func cutRow(row []byte, fields ...*int64) (rest []byte, ok bool) {
	if len(row) == 0 || row[0] != rowFormat {
		return nil, false
	}
	return cutFields(row[1:], fields...)
}

func cutFields(p []byte, fields ...*int64) (rest []byte, ok bool) {
	for _, f := range fields {
		u, n := binary.Uvarint(p)
		if n <= 0 || u > math.MaxInt64 {
			return nil, false
		}
		*f, p = int64(u), p[n:]
	}
	return p, true
}

// stageStart writes the start row of r.
func (r *run) stageStart(b *pebble.Batch) error {
	var boundary int64
	if r.boundary {
		boundary = 1
	}
	return b.Set(startKey(r.start), appendRow(nil, boundary, int64(r.id)), nil)
}

// stageCountLocked writes the count row and the chunks of r, or removes them if r is distrusted.
func (x *Index) stageCountLocked(b *pebble.Batch, p *page, r *run) (err error) {
	r.dirty = false
	if !r.chunks.current || r.distrusted() {
		if err := r.chunks.stageRemoval(b, r.id); err != nil {
			return err
		}
	}
	var keyRoom [32]byte
	key := appendCountKey(keyRoom[:0], r.id)
	if r.distrusted() {
		return b.Delete(slices.Clone(key), nil)
	}
	var rowRoom [160]byte
	row, err := x.stageHistoryLocked(b, p, r, appendRow(rowRoom[:0], r.asOf, r.count, r.weight))
	if err != nil {
		return err
	}
	op := b.SetDeferred(len(key), len(row))
	copy(op.Key, key)
	copy(op.Value, row)
	return op.Finish()
}

// VisitRows calls fn for all rows whose key begins with prefix, with the rest of the
// key. Both slices are valid only during the call.
func VisitRows(engine pebble.Reader, prefix []byte, fn func(rest, row []byte) error) error {
	return pebblerow.Visit(engine, prefix, prefixEnd(prefix), func(key, row []byte) error { return fn(key[len(prefix):], row) })
}

// salvage is VisitRows for rows among which a block may be corrupt. It reads up to the corruption from both
// ends, and calls gap in place of the rows in between.
func salvage(engine pebble.Reader, prefix []byte, fn func(rest, row []byte), gap func(error)) error {
	lower := slices.Clone(prefix)
	err := VisitRows(engine, prefix, func(rest, row []byte) error {
		lower = append(append(lower[:len(prefix)], rest...), 0)
		fn(rest, row)
		return nil
	})
	if !pebble.IsCorruptionError(err) {
		return err
	}
	gap(err)
	it, err := engine.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: prefixEnd(prefix)})
	if err != nil {
		return err
	}
	var rows [][2][]byte
	for ok := it.Last(); ok; ok = it.Prev() {
		rows = append(rows, [2][]byte{slices.Clone(it.Key()[len(prefix):]), slices.Clone(it.Value())})
	}
	if err := it.Close(); err != nil && !pebble.IsCorruptionError(err) {
		return err
	}
	for _, r := range slices.Backward(rows) {
		fn(r[0], r[1])
	}
	return nil
}

// prefixEnd returns the first key above all with the prefix, which does not end with 0xff.
func prefixEnd(prefix []byte) []byte {
	end := slices.Clone(prefix)
	end[len(end)-1]++
	return end
}
