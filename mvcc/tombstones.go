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

// hasTombstones is for counts.Host. Dead keys that a pass has yet to remove count too.
func (c *liveCounts) hasTombstones(start, end []byte, keys int64) bool {
	limit := 2*keys + minHiddenRows
	var rows int64
	err := c.reader.withSpan(start, end, func(c *cursor) error {
		for ok := c.it.First(); ok && rows < limit; ok = c.it.NextPrefix() {
			rows++
		}
		rows += hiddenRows(c.it)
		return nil
	})
	return err != nil || rows >= limit
}
