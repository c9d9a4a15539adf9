package engine

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/range/keys"
)

// maxPropertyReads bounds the tables whose properties one call reads from disk. Pebble loads
// table statistics in the background, so they are missing for a moment after a flush, and for
// all tables after a start.
const maxPropertyReads = 8

// smallStoreBytes is the size up to which the data is measured by reading it. In such a store
// an estimate would be mostly Raft logs and the engine's own files, which no client can delete.
const smallStoreBytes = 1 << 20

// dataStart is the first key after the rows of the node and of its Raft groups.
var dataStart = []byte{keys.GroupPrefix + 1}

// Uncompressed returns Size with the keys and values in InUse counted as if they were not
// compressed.
// Like Garbage, it is too low for some seconds after a start.
func (e *Engine) Uncompressed() Size {
	// In this order, a flush in between is counted twice and not missed.
	s := e.Size()
	levels, err := e.DB.SSTables()
	if err != nil {
		return s
	}
	var stored, expanded, deleted uint64
	if m := e.DB.Metrics(); m.BlobFiles.LiveCount > 0 {
		stored = m.BlobFiles.LiveSize - blobGarbage(m)
	}
	reads := 0
	for _, level := range levels {
		for _, t := range level {
			if bytes.Compare(t.Largest.UserKey, dataStart) < 0 {
				continue
			}
			raw := t.TableStats.RawKeySize + t.TableStats.RawValueSize
			if raw == 0 && reads < maxPropertyReads {
				reads++
				raw = e.rawSize(t)
			}
			stored += t.Size
			if bytes.Compare(t.Smallest.UserKey, dataStart) >= 0 { // others also delete Raft log entries
				deleted += t.TableStats.PointDeletionsBytesEstimate
			}
			expanded += raw
		}
	}
	if stored > deleted {
		s.InUse = max(s.InUse, s.Logs+int64(float64(expanded)*(1-float64(deleted)/float64(stored))))
	}
	if s.InUse+s.Garbage <= smallStoreBytes {
		if exact, err := e.dataBytes(); err == nil {
			s.InUse = exact
		}
	}
	s.Total = max(s.Total, s.InUse)
	return s
}

// dataBytes sums the sizes of all rows from dataStart on.
func (e *Engine) dataBytes() (sum int64, err error) {
	it, err := e.DB.NewIter(&pebble.IterOptions{LowerBound: dataStart})
	if err != nil {
		return 0, err
	}
	for ok := it.First(); ok; ok = it.Next() {
		value := it.LazyValue()
		sum += int64(len(it.Key()) + value.Len())
	}
	return sum, it.Close()
}

// rawSize reads the size of a table's keys and values from its properties; 0 if it cannot.
func (e *Engine) rawSize(t pebble.SSTableInfo) uint64 {
	first := t.Smallest.UserKey
	levels, err := e.DB.SSTables(pebble.WithProperties(), pebble.WithKeyRangeFilter(first, append(slices.Clone(first), 0)))
	if err != nil {
		return 0
	}
	for _, o := range slices.Concat(levels...) {
		if o.FileNum == t.FileNum {
			return o.Properties.RawKeySize + o.Properties.RawValueSize
		}
	}
	return 0
}
