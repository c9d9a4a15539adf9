package counts

import (
	"bytes"
	"errors"
	"slices"
)

// ErrUnsettled is returned by Verify when the keys may not show yet what the counts say.
var ErrUnsettled = errors.New("counts: applied changes are not committed")

// maxSplitAttempts bounds how often one call of Maintain looks at the keys of
// runs that turn out to be unsettled.
const maxSplitAttempts = 2

// NeedsMaintenance says, at the price of two atomic loads, whether Maintain has
// something to do.
func (x *Index) NeedsMaintenance() bool { return x.splits.len()+x.emptied.len() > 0 }

// maybeQueueSplit asks for a split of r if it is too large.
func (x *Index) maybeQueueSplit(r *run) {
	if r.weight >= r.splitAt && r.split == nil && !r.distrusted() {
		r.split = &pendingSplit{after: r.asOf, anchor: r.anchor}
		x.splits.push(r)
	}
}

// Maintain splits at most limit runs that have become too large, and confirms as many that
// have become empty. Counts are
// exact without it, but the edges of a count cost more. It may be called at any
// time; a run with changes that are not committed yet stays as it is and is
// tried again by a later call. So does one whose keys scan cannot read: the error
// is the scan's, and the index is as exact as before.
func (x *Index) Maintain(scan Scanner, limit int) error {
	if err := x.confirmEmptied(scan, limit); err != nil {
		return err
	}
	for attempts := 0; limit > 0 && attempts < maxSplitAttempts; {
		r := x.splits.pop()
		if r == nil {
			return nil
		}
		done, err := x.splitRun(r, nil, false, scan)
		if done {
			limit--
			continue
		}
		attempts++
		x.splits.push(r)
		if err != nil {
			return err
		}
	}
	return nil
}

// splitRun cuts a run at a key or, if that is nil, into pieces of a third of the wanted size. It reports
// false if the keys do not show yet what was applied. committed says that they do.
//
// The keys are read without any lock. They lack changes whose batch is not
// committed, so what they say is put together with the changes recorded since the
// split was wanted, if it shows all the others. The result must be the history that the
// run has. The keys show no single changes at or below a GC threshold, so those must be settled.
func (x *Index) splitRun(r *run, at []byte, committed bool, scan Scanner) (done bool, err error) {
	var end []byte
	var forgotten, settled int64
	if !x.withRun(r, func(_ *page, runEnd []byte) {
		end, forgotten, settled = runEnd, x.mu.forgotten, r.settled
		if committed {
			settled = r.asOf
		}
	}) {
		return true, nil
	}
	scanned, err := scanChanges(scan, r.start, end, forgotten)
	if err != nil {
		return false, err
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	loc, nowEnd, ok := x.mu.dir.locate(r)
	if !ok {
		return true, nil
	}
	if !sameEnd(end, nowEnd) {
		return false, nil
	}
	floor := x.floorLocked(scan, span{r.start, end})
	newest, anchor := r.unrecorded()
	// The keys are taken for the changes up to this revision.
	from := max(newest, min(floor, r.asOf))
	if r.distrusted() || settled < from && from <= floor {
		if at == nil {
			r.split = nil // its rebuild or its next change asks again
		}
		return at == nil, nil
	}
	if settled < from && !shows(scanned, newest, anchor) {
		return false, nil
	}
	changes := scanned
	if s := r.split; s != nil {
		changes = slices.DeleteFunc(changes, func(c keyChange) bool { return c.rev > max(from, floor) })
		for _, c := range s.recent {
			if c.rev > from {
				changes = append(changes, c)
			}
		}
	}
	byKey := func(a, b keyChange) int { return bytes.Compare(a.key, b.key) }
	if !slices.IsSortedFunc(changes, byKey) { // it is, without recent ones
		slices.SortStableFunc(changes, byKey)
	}
	cut := x.cutterLocked() // it may have a newer forgotten revision than the look at the keys
	var parts []part
	if at != nil {
		left, right := cutChanges(changes, at)
		parts = []part{{nil, left}, {at, right}}
	} else {
		parts = cut.partition(changes, splitParts)
	}
	if !agrees(r, changes, max(floor, r.loaded)) {
		return false, nil
	}
	var runs []*run
	for _, part := range parts {
		n := cut.runOf(part)
		// A part has seen only its own changes: beyond a range boundary, revisions say nothing of it.
		n.ignoreUpTo, n.settled = min(n.asOf, r.ignoreUpTo), min(n.asOf, from)
		n.removed = r.removed / int64(len(parts))
		runs = append(runs, n)
	}
	runs[0].start, runs[0].boundary = r.start, r.boundary
	if len(runs) == 1 {
		// One key that was created very often: wait until it is worth a look.
		runs[0].splitAt = max(runs[0].splitAt, 2*runs[0].weight)
	}
	x.mu.dir.replace(loc, runs...)
	return true, nil
}

// floorLocked returns the highest GC threshold in s. It is at least what an earlier look at the keys
// has met, and what the runs of s are folded to.
func (x *Index) floorLocked(scan Scanner, s span) int64 {
	return max(x.mu.forgotten, scan.GapFloor(s.start, s.end))
}

// splitParts is into how many parts a run is cut that is full. With k parts each
// key is looked at k/(k-1) times for each that is added. Four would be small
// enough to be merged again.
const splitParts = 3
