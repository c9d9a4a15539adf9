package usage

import (
	"cmp"
	"slices"
)

const (
	// condensedSteps is about how many steps describe a history, and maxLooseSteps how many a scan
	// collects before it condenses them.
	condensedSteps = 32
	maxLooseSteps  = 4096
)

// step is history that a compaction at a revision frees. The revision is that of a change.
type step struct{ revision, bytes int64 }

// condense sorts steps by revision and joins neighbours, in place. Bytes only move to later revisions,
// so a compaction never frees less than the result says.
func condense(steps []step) []step {
	slices.SortFunc(steps, func(a, b step) int { return cmp.Compare(a.revision, b.revision) })
	var total int64
	for _, s := range steps {
		total += s.bytes
	}
	kept := steps[:0]
	for _, s := range steps {
		if n := len(kept); n > 0 && (kept[n-1].revision == s.revision || kept[n-1].bytes+s.bytes <= 2*total/condensedSteps) {
			kept[n-1] = step{s.revision, kept[n-1].bytes + s.bytes}
		} else {
			kept = append(kept, s)
		}
	}
	return kept
}

// leaving returns the lowest revision of a step at which a compaction leaves at most so many bytes, or 0
// if there are no more than that.
func leaving(steps []step, bytes int64) int64 {
	for _, s := range slices.Backward(condense(steps)) {
		if bytes -= s.bytes; bytes < 0 {
			return s.revision
		}
	}
	return 0
}
