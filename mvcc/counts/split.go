package counts

import (
	"bytes"
	"errors"
	"slices"
)

// ErrUnsettled is returned by EnsureBoundary when changes were applied whose
// batch is not committed: the keys do not show yet what the counts say.
var ErrUnsettled = errors.New("counts: applied changes are not committed")

// maxSplitAttempts bounds how often one call of Maintain looks at the keys of
// runs that turn out to be unsettled.
const maxSplitAttempts = 2

// NeedsMaintenance says, at the price of one atomic load, whether Maintain has
// something to do.
func (x *Index) NeedsMaintenance() bool { return x.splits.len() > 0 }

// Maintain splits at most limit runs that have become too large. Counts are
// exact without it, but the edges of a count cost more. It may be called at any
// time; a run with changes that are not committed yet stays as it is and is
// tried again by a later call. So does one whose keys scan cannot read: the error
// is the scan's, and the index is as exact as before.
func (x *Index) Maintain(scan Scanner, limit int) error {
	for attempts := 0; limit > 0 && attempts < maxSplitAttempts; {
		r := x.splits.pop()
		if r == nil {
			return nil
		}
		done, err := x.splitRun(r, nil, false, scan)
		if err != nil {
			x.splits.push(r)
			return err
		}
		if done {
			limit--
			continue
		}
		attempts++
		x.splits.push(r)
	}
	return nil
}

// splitRun cuts a run: at the key, where a range begins if boundary is set, or, if
// it is nil, into pieces of a third of the wanted size. It reports false if the keys do not show yet what was applied.
//
// The keys are read without any lock. They lack changes whose batch is not
// committed, so what they say is put together with the changes recorded since the
// split was wanted, if it shows all the others (shownBy). The result must be the
// history that the run has. The keys cannot show a change at or below the forgotten revision or a
// gap's floor, so such a run is cut only at a boundary, whose caller knows that everything is committed.
func (x *Index) splitRun(r *run, at []byte, boundary bool, scan Scanner) (done bool, err error) {
	x.mu.RLock()
	_, end, ok := x.mu.dir.locate(r)
	forgotten := x.mu.forgotten
	x.mu.RUnlock()
	if !ok {
		return true, nil
	}
	floor := max(forgotten, gapFloor(scan, r.start, end))
	scanned, err := scanChanges(scan, r.start, end, forgotten)
	if err != nil {
		return false, err
	}

	x.checkpointMu.RLock()
	defer x.checkpointMu.RUnlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	loc, nowEnd, ok := x.mu.dir.locate(r)
	if !ok {
		return true, nil
	}
	if !sameEnd(end, nowEnd) {
		return false, nil
	}
	if r.distrusted() {
		if at == nil {
			r.split = nil // its rebuild asks again
		}
		return at == nil, nil
	}
	if boundary {
		r.below = false
	}
	hidden := r.below || !boundary && r.changedInGap(forgotten, floor)
	if hidden && at == nil {
		r.split = nil // its next change asks again
		return true, nil
	}
	if hidden || !r.shownBy(scanned, floor) {
		return false, nil
	}
	changes := scanned
	if s := r.split; s != nil {
		// What the keys say as of the floor is not taken apart.
		from := max(s.after, floor)
		changes = slices.DeleteFunc(changes, func(c keyChange) bool { return c.rev > from })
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
	x.mu.dir.pages[loc.page].fold(r, cut)
	if !agrees(r, parts, max(cut.forgotten, floor)) {
		return false, nil
	}
	if at == nil && len(parts) < 2 {
		// One key that was created very often: wait until it is worth a look.
		r.split = nil
		r.splitAt = 2 * r.weight
		return true, nil
	}
	var runs []*run
	for i, part := range parts {
		n := cut.runOf(part)
		switch {
		case i == 0:
			n.start, n.boundary = r.start, r.boundary
		case at != nil:
			n.boundary = boundary
		}
		n.inherit(r)
		runs = append(runs, n)
	}
	x.mu.dir.replace(loc.page, loc.run, loc.run+1, runs...)
	return true, nil
}

// splitParts is into how many parts a run is cut that is full. With k parts each
// key is looked at k/(k-1) times for each that is added. Four would be small
// enough to be merged again.
const splitParts = 3

// merge puts small neighbours together, and small pages.
func (x *Index) merge() {
	x.checkpointMu.RLock()
	defer x.checkpointMu.RUnlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.dir.merge(x.runKeys / 2)
}
