package mvcc

import "github.com/hawser-kv/hawser/internal/storage/mismatch"

// mismatchReporter is Options.OnMismatch, which may be nil.
type mismatchReporter func(mismatch.Report)

func (r mismatchReporter) report(m mismatch.Report) {
	if r != nil {
		r(m)
	}
}
