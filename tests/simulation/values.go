package simulation

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
)

// maxEnlargedBytes bounds the values of enlarge.
const maxEnlargedBytes = 10 * (mvcc.LargeRowBytes + 240)

// enlarge repeats half of the values until they go to blob files and get head rows. Some stay
// just below that size, and some get so large that they are compressed.
func (w *world) enlarge(value []byte) []byte {
	if !w.opt.LargeValues || w.rng.IntN(2) > 0 {
		return value
	}
	size := mvcc.LargeRowBytes - 16 + w.rng.IntN(256)
	if size%4 == 0 {
		size *= 3 + size/4%8 // the largest remain large after compression
	}
	return bytes.Repeat(value, size/len(value)+1)[:size]
}

// recentBytes is the size of the recent-version cache. The default would cost each start a huge
// page. With large values it may hold nothing, or only the start of a few rows, so that reads and
// writes need head rows and blob files.
func (w *world) recentBytes() int64 {
	if t := w.opt.thresholds; t != nil {
		return t.recentBytes
	}
	if !w.opt.LargeValues {
		return 256 << 10
	}
	return [...]int64{256 << 10, 1, 4 << 10, 1, 1}[w.opt.Seed%5]
}

// eachRow visits the operations of a batch.
func eachRow(b *pebble.Batch, visit func(op pebble.InternalKeyKind, key, value []byte)) error {
	for r := b.Reader(); ; {
		op, key, value, ok, err := r.Next()
		if !ok {
			return err
		}
		visit(op, key, value)
	}
}

// eachSet visits the rows that a batch sets.
func eachSet(b *pebble.Batch, visit func(key, value []byte)) error {
	return eachRow(b, func(op pebble.InternalKeyKind, key, value []byte) {
		if op == pebble.InternalKeyKindSet {
			visit(key, value)
		}
	})
}

// committingHeads counts the head rows and compressed rows of a batch. Under HeadRowStale the disk updates only the
// start of such a row: it names the new version, and still describes the one before.
func (n *simNode) committingHeads(b *pebble.Batch) error {
	if !n.w.opt.LargeValues {
		return nil
	}
	var heads [][2][]byte
	err := eachSet(b, func(key, value []byte) {
		if mvcc.IsHeadKey(key) {
			heads = append(heads, [2][]byte{bytes.Clone(key), bytes.Clone(value)})
		} else if v := new(mvcc.Version); v.DecodeRow(key, value) == nil && len(v.Value) > len(value) {
			n.w.stats.Writes[compressedRow]++
		}
	})
	n.w.stats.Writes[headRow] += len(heads)
	if err != nil || n.w.opt.Plant != HeadRowStale {
		return err
	}
	for _, head := range heads {
		old, closer, err := n.core.DB.Get(head[0])
		if errors.Is(err, pebble.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		stale := slices.Concat(head[1][:placeLen(head[1])], old[placeLen(old):])
		if err := errors.Join(closer.Close(), b.Set(head[0], stale, nil)); err != nil {
			return err
		}
	}
	return nil
}

// placeLen is the length of the format, revision and sub that begin a head row (mvcc/heads.go).
func placeLen(head []byte) int {
	_, revision := binary.Uvarint(head[1:])
	_, sub := binary.Uvarint(head[1+revision:])
	return 1 + revision + sub
}
