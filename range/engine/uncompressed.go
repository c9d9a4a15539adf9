package engine

import (
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
)

// maxPropertyReads bounds the tables whose properties one call reads from disk. Pebble loads
// table statistics in the background, so they are missing for a moment after a flush, and for
// all tables after a start.
const maxPropertyReads = 8

// smallStoreBytes is the size up to which the versions are measured by reading them, because an
// estimate would be mostly WAL and deleted rows.
const smallStoreBytes = 1 << 20

// Uncompressed returns Size with InUse as a quota counts it: the versions of all keys before
// compression, and the WAL that is not flushed yet. Like etcd's database, that has each key once
// per version and no Raft log, so it leaves out the revision and lease indexes. For some seconds
// after a start it counts compressed bytes in part. A value that mvcc has compressed counts as stored.
func (e *Engine) Uncompressed() Size {
	// In this order, a flush in between is counted twice and not missed.
	s := sizeOf(e.DB.Metrics(), e.logs.bytes())
	lower, upper := mvcc.VersionSpan(nil, nil)
	versions, err := e.measure(lower, upper)
	if err != nil {
		return s
	}
	var expanded, all, unread float64
	reads := 0
	for _, t := range versions.tables {
		raw := t.TableStats.RawKeySize + t.TableStats.RawValueSize
		if raw == 0 && reads < maxPropertyReads {
			reads++
			raw = e.rawSize(t.SSTableInfo)
		}
		size := t.share * float64(t.Size)
		if expanded, all = expanded+t.share*float64(raw), all+size; raw == 0 {
			unread += size
		}
	}
	if unread > 0 {
		expanded += versions.stored * unread / all
	}
	s.InUse = s.Logs
	if versions.stored > versions.deleted {
		s.InUse += int64(expanded * (1 - versions.deleted/versions.stored))
	}
	if s.Logs+int64(expanded) <= smallStoreBytes {
		if exact, err := e.rowBytes(lower, upper); err == nil {
			s.InUse = exact
		}
	}
	s.Total = max(s.Total, s.InUse)
	return s
}

// rowBytes sums the sizes of the rows of a span.
func (e *Engine) rowBytes(lower, upper []byte) (sum int64, err error) {
	it, err := e.DB.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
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
