package history

import "github.com/hawser-kv/hawser/mvcc"

// Garbage returns the number of a store's versions that no read at or above their GC threshold can see: none once a
// pass has reached all thresholds.
func Garbage(store *mvcc.Store) (n int64, err error) {
	for s := range store.GC.Thresholds().Spans(nil, nil) {
		if err := store.ScanSizes(s.Start, s.End, func(revision, superseded, _ int64, tombstone bool) {
			if superseded != 0 && superseded <= s.Revision || tombstone && revision < s.Revision {
				n++
			}
		}); err != nil {
			return 0, err
		}
	}
	return n, nil
}

// Compact raises the GC threshold of all keys to at least a revision, and removes the garbage, in steps of so many
// events. It stops early once stuck reports that steps make no progress.
func Compact(store mvcc.GCStore, revision int64, stepEvents int, stuck func() bool) error {
	err := store.BeginPass(mvcc.UniformThresholds(max(revision, store.Thresholds().Lowest(nil, nil))))
	for pass := (mvcc.GCPass{}); err == nil && !pass.Ended && !stuck(); {
		pass, err = store.StepPass(stepEvents)
	}
	return err
}
