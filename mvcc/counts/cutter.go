package counts

import (
	"bytes"
	"slices"
)

// cutter makes runs of changes. It has no state: what it makes follows from the
// weight that a run should have and the revision up to which history is folded.
// The runs that it makes of some changes say together what the changes say.
type cutter struct {
	runKeys   int64 // the weight above which a run wants to be split
	forgotten int64
}

// part is what belongs to one run to be.
type part struct {
	start   []byte // nil for the first one
	changes []keyChange
}

// partition cuts changes in key order into at least so many parts, more if one
// would have above a third of the weight that a run may have. There are fewer when
// there are not enough keys.
func (c cutter) partition(changes []keyChange, atLeast int64) []part {
	var total int64
	for _, change := range changes {
		total += max(change.delta, 0)
	}
	n := max(atLeast, total*splitParts/c.runKeys)
	target := (total + n - 1) / n
	var parts []part
	var weight int64
	var start []byte
	from := 0
	for i, change := range changes {
		weight += max(change.delta, 0)
		next := i + 1
		if next == len(changes) {
			return append(parts, part{start, changes[from:]})
		}
		if weight >= target && !bytes.Equal(changes[next].key, change.key) {
			parts = append(parts, part{start, changes[from:next]})
			start, from, weight = changes[next].key, next, 0
		}
	}
	return []part{{}}
}

// runsOf makes runs of a good size of changes in key order, the first beginning
// at start.
func (c cutter) runsOf(start []byte, changes []keyChange) []*run {
	var runs []*run
	for _, p := range c.partition(changes, 1) {
		runs = append(runs, c.runOf(p))
	}
	runs[0].start = start
	return runs
}

// runOf makes the run of a part. Changes at or below the forgotten revision are
// only counted.
func (c cutter) runOf(p part) *run {
	r := newRun(slices.Clone(p.start), c.runKeys) // its array holds many keys
	r.count, r.hist = fold(p.changes, c.forgotten)
	for _, change := range p.changes {
		if change.rev > c.forgotten {
			r.weight += max(change.delta, 0)
		}
		if change.rev > c.forgotten && change.rev > r.asOf {
			r.asOf, r.anchor = change.rev, keySum(change.key)
		}
	}
	r.weight += r.count - r.hist.sum
	r.settled = r.asOf
	r.vacant = r.count == 0
	if n := len(p.changes); n > 0 {
		r.minKey = slices.Clone(p.changes[0].key)
		r.maxKey = slices.Clone(p.changes[n-1].key)
	}
	return r
}

// fold folds the history of r, if it has something to fold, and computes what depends on it.
func (c cutter) fold(r *run) {
	r.settled = max(r.settled, min(r.asOf, c.forgotten))
	oldest := r.hist.oldest()
	if r.loaded > noHistory {
		oldest = r.loaded
	}
	if c.forgotten > 0 && r.loaded > max(c.forgotten, noHistory) {
		r.removed = max(r.removed, r.weight-r.count) // memory does not say when its keys died
	}
	if oldest == 0 || oldest > c.forgotten {
		return
	}
	var created int64
	r.hist, created = r.hist.folded(c.forgotten)
	weight := r.count - r.hist.sum + created
	r.removed += max(r.weight-weight, 0)
	r.weight = weight
	r.emptiedAt = min(r.emptiedAt, weight)
	r.chunks.current = false
	r.splitAt = c.runKeys + 1
	r.steps = nil // so that they do not become more with every key that comes and goes
	r.loaded = min(r.loaded, noHistory)
	if r.count == 0 && r.hist.oldest() == 0 {
		r.minKey, r.maxKey, r.loaded = nil, nil, 0
	}
}

// fold puts changes in any order together to a count and its history after forgotten.
func fold(changes []keyChange, forgotten int64) (count int64, h history) {
	later := make([]entry, 0, len(changes))
	for _, c := range changes {
		count += c.delta
		if c.rev > forgotten {
			later = append(later, entry{c.rev, c.delta})
		}
	}
	return count, historyOf(later)
}

// agrees says whether changes are what r says from the revision forgotten on.
func agrees(r *run, changes []keyChange, forgotten int64) bool {
	count, h := fold(changes, forgotten)
	return count == r.count && r.hist.equalAfter(&h, forgotten)
}
