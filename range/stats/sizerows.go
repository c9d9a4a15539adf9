package stats

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// This file stores the checkpoint of a node's sizes: a row for each bucket, and one for the
// revision up to which they count all events. The rows are derived from the versions, so one that
// cannot be decoded counts as missing.

const sizesFormat = 1

var (
	revisionKey  = durable.NodeKey("sizes")
	bucketPrefix = durable.NodeKey("sizes/")
	rowsEnd      = durable.NodeKey("sizes0")

	sealed = durable.Rows{Format: sizesFormat, BigEndian: true}
)

// bucketRow is the totals of the keys of [Start, End). A nil End is the end of the keyspace.
type bucketRow struct {
	Start, End []byte
	// Totals is nil in a row that is to be deleted, or that cannot be decoded.
	Totals []int64
}

// readCheckpoint returns the revision, or 0, and the buckets in key order.
func readCheckpoint(r pebble.Reader) (revision int64, buckets []bucketRow, err error) {
	err = pebblerow.Visit(r, revisionKey, rowsEnd, func(key, row []byte) error {
		numbers, end := decodeSizes(key, row)
		if start, isBucket := bytes.CutPrefix(key, bucketPrefix); isBucket {
			buckets = append(buckets, bucketRow{bytes.Clone(start), end, numbers})
		} else if len(numbers) == 1 {
			revision = numbers[0]
		}
		return nil
	})
	return revision, buckets, err
}

// writeCheckpoint commits the revision and the buckets, without an fsync. The WAL keeps them behind the
// versions that they count. With replace, all other buckets are deleted.
func writeCheckpoint(db *pebble.DB, revision int64, buckets []bucketRow, replace bool) error {
	batch := db.NewBatch()
	err := batch.Set(revisionKey, encodeSizes(revisionKey, []int64{revision}, nil), nil)
	if replace {
		err = errors.Join(err, batch.DeleteRange(bucketPrefix, rowsEnd, nil))
	}
	for _, b := range buckets {
		key := slices.Concat(bucketPrefix, b.Start)
		if b.Totals == nil {
			err = errors.Join(err, batch.Delete(key, nil))
		} else {
			err = errors.Join(err, batch.Set(key, encodeSizes(key, b.Totals, b.End), nil))
		}
	}
	if err == nil {
		err = batch.Commit(pebble.NoSync)
	}
	return errors.Join(err, batch.Close())
}

// encodeSizes seals a count of one byte, so many varints, and end.
func encodeSizes(key []byte, numbers []int64, end []byte) []byte {
	row := append(sealed.Begin(nil), byte(len(numbers)))
	for _, n := range numbers {
		row = binary.AppendVarint(row, n)
	}
	return sealed.Seal(append(row, end...), 0, key)
}

func decodeSizes(key, row []byte) (numbers []int64, end []byte) {
	payload, err := sealed.Open("sizes", key, row)
	if err != nil || len(payload) == 0 {
		return nil, nil
	}
	numbers = make([]int64, payload[0])
	rest := payload[1:]
	for i := range numbers {
		value, n := binary.Varint(rest)
		if n <= 0 {
			return nil, nil
		}
		numbers[i] = value
		rest = rest[n:]
	}
	return numbers, append(end, rest...)
}
