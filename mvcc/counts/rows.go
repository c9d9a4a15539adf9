package counts

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/keys"
)

// The rows of this package, under keys.MVCCMetaPrefix. All numbers are uvarints.
//
//	"runs.s" | start                                       -> format, boundary (0 or 1), run ID
//	"runs.c" | run ID                                      -> format, asOf, count, weight
//	"runs.i" | length of start | start | 0 or (1 | end)    -> format
//
// The start rows divide the keyspace. A count row is rewritten by every batch that changes its run,
// so it is named by an ID and holds neither keys nor history. A start counts the keys of each run that
// has no count row, or that overlaps the span of an invalid row.
const (
	rowsPrefix    = "runs."
	startPrefix   = rowsPrefix + "s"
	countPrefix   = rowsPrefix + "c"
	invalidPrefix = rowsPrefix + "i"

	rowFormat byte = 2
)

// ErrCorrupt is returned by Load for rows that this package did not write.
var ErrCorrupt = fmt.Errorf("counts: corrupt rows: %w", pebble.ErrCorruption)

var invalidRow = []byte{rowFormat}

func startKey(start []byte) []byte { return append(keys.MVCCMeta(startPrefix), start...) }

func appendCountKey(dst []byte, id uint64) []byte {
	return binary.AppendUvarint(append(append(dst, keys.MVCCMetaPrefix), countPrefix...), id)
}

func invalidKey(s span) []byte { return appendSpan(keys.MVCCMeta(invalidPrefix), s) }

func appendSpan(dst []byte, s span) []byte {
	dst = append(binary.AppendUvarint(dst, uint64(len(s.start))), s.start...)
	if s.end == nil {
		return append(dst, 0)
	}
	return append(append(dst, 1), s.end...)
}

func decodeSpan(p []byte) (span, bool) {
	length, n := binary.Uvarint(p)
	if n <= 0 || length >= uint64(len(p)-n) {
		return span{}, false
	}
	p = p[n:]
	s := span{start: slices.Clone(p[:length])}
	switch p = p[length:]; {
	case p[0] == 1:
		s.end = append([]byte{}, p[1:]...)
		return s, true
	case p[0] == 0 && len(p) == 1:
		return s, true
	}
	return span{}, false
}

func appendRow(dst []byte, fields ...int64) []byte {
	dst = append(dst, rowFormat)
	for _, f := range fields {
		dst = binary.AppendUvarint(dst, uint64(f))
	}
	return dst
}

// decodeRow reads what appendRow wrote.
func decodeRow(row []byte, fields ...*int64) (ok bool) {
	if len(row) == 0 || row[0] != rowFormat {
		return false
	}
	row = row[1:]
	for _, f := range fields {
		u, n := binary.Uvarint(row)
		if n <= 0 || u > math.MaxInt64 {
			return false
		}
		*f, row = int64(u), row[n:]
	}
	return len(row) == 0
}

// stageStart writes the start row of r.
func (r *run) stageStart(b *pebble.Batch) error {
	var boundary int64
	if r.boundary {
		boundary = 1
	}
	return b.Set(startKey(r.start), appendRow(nil, boundary, int64(r.id)), nil)
}

// stageCount writes the count row of r, or removes it if r is distrusted.
func (r *run) stageCount(b *pebble.Batch) error {
	r.dirty = false
	if r.distrusted() {
		return b.Delete(appendCountKey(nil, r.id), nil)
	}
	var keyRoom, rowRoom [1 + 3*binary.MaxVarintLen64]byte
	key, row := appendCountKey(keyRoom[:0], r.id), appendRow(rowRoom[:0], r.asOf, r.count, r.weight)
	op := b.SetDeferred(len(key), len(row))
	copy(op.Key, key)
	copy(op.Value, row)
	return op.Finish()
}

// visit calls fn for all rows whose key begins with prefix, with the rest of the
// key. Both slices belong to visit.
func visit(engine pebble.Reader, prefix []byte, fn func(rest, row []byte) error) (err error) {
	it, err := engine.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: prefixEnd(prefix)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for it.First(); it.Valid(); it.Next() {
		row, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		if err := fn(it.Key()[len(prefix):], row); err != nil {
			return err
		}
	}
	return it.Error()
}

// prefixEnd returns the first key above all with the prefix, which does not end with 0xff.
func prefixEnd(prefix []byte) []byte {
	end := slices.Clone(prefix)
	end[len(end)-1]++
	return end
}
