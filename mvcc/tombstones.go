package mvcc

import "github.com/cockroachdb/pebble/v2"

const (
	// minHiddenRows is the number of LSM tombstones and overwritten rows from which a read is worth a shortcut.
	minHiddenRows = 256
	// removedKeyRows is what a removed key leaves: two versions, each below an LSM tombstone.
	removedKeyRows = 4
)

// hiddenRows returns how many rows an iterator has stepped over without showing them.
func hiddenRows(it *pebble.Iterator) int64 {
	steps := it.Stats().ForwardStepCount
	return int64(steps[pebble.InternalIterCall] - steps[pebble.InterfaceCall])
}

// HasTombstones is for counts.Index.SetHost. Dead keys that a pass has yet to remove count too.
func (c *liveCounts) HasTombstones(start, end []byte, keys int64) bool {
	lower, upper := VersionSpan(start, end)
	it, err := c.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return true
	}
	limit := 2*keys + minHiddenRows
	var shown int64
	for ok := it.First(); ok && shown < limit; ok = it.NextPrefix() {
		shown++
	}
	rows := shown + hiddenRows(it)
	return it.Close() != nil || rows >= limit
}
