package counts

import "slices"

// rebuildBatchRuns times the keys of a run are in memory at once during a rebuild.
const rebuildBatchRuns = 16

// rebuild makes the runs of [start, end) from a scan, in batches, so that its memory does not grow
// with the number of keys. An empty span gets one run.
func (c cutter) rebuild(scan Scanner, start, end []byte) (runs []*run, err error) {
	var batch changeList
	err = scan.History(start, end, c.forgotten, func(key []byte, rev int64, delta int) error {
		if int64(len(batch.changes)) >= rebuildBatchRuns*c.runKeys && !batch.endsWith(key) {
			runs = append(runs, c.runsOf(start, batch.changes)...)
			start, batch.changes = slices.Clone(key), batch.changes[:0]
		}
		return batch.add(key, rev, delta)
	})
	if err != nil {
		return nil, err
	}
	return append(runs, c.runsOf(start, batch.changes)...), nil
}
