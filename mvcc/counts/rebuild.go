package counts

import (
	"bytes"
	"slices"
)

// rebuildBatchRuns times the keys of a run are in memory at once during a rebuild.
const rebuildBatchRuns = 16

// rebuild makes the runs of [start, end) from a scan, in batches, so that its memory does not grow
// with the number of keys. An empty span gets one run.
func (c cutter) rebuild(scan Scanner, start, end []byte) (runs []*run, err error) {
	var batch []keyChange
	var copies keyCopies
	err = scan.History(start, end, c.forgotten, func(key []byte, rev int64, delta int) error {
		n := len(batch)
		if n > 0 && bytes.Equal(batch[n-1].key, key) {
			batch = append(batch, keyChange{batch[n-1].key, rev, int64(delta)})
			return nil
		}
		if int64(n) >= rebuildBatchRuns*c.runKeys {
			runs = append(runs, c.runsOf(start, batch)...)
			start, batch = slices.Clone(key), batch[:0]
		}
		batch = append(batch, keyChange{copies.add(key), rev, int64(delta)})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return append(runs, c.runsOf(start, batch)...), nil
}
