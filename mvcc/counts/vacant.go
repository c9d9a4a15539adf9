package counts

import (
	"errors"
	"slices"
)

// A scan that decides what is written may not rely on a count alone. It skips only vacant runs, whose
// emptiness has a second witness: a deletion of their whole span, or a read of their keys. Any creation
// ends that, whatever the count says.
//
// The witness covers every revision from run.asOf on. A read at one revision would not do: a wrong run
// may know nothing of a deletion before that revision, or of a creation after it.

// errStopScan ends a Scanner.History that has shown enough.
var errStopScan = errors.New("counts: scan stopped")

// vacantAt reports whether r is known to have no live key at rev.
func (r *run) vacantAt(rev int64) bool { return r.vacant && r.emptyFrom(rev) }

// emptyFrom reports whether r is counted as empty at rev and ever since.
func (r *run) emptyFrom(rev int64) bool { return r.count == 0 && r.asOf <= rev && !r.distrusted() }

// ConfirmEmpty reads [start, end) if it is a run that is counted as empty. If the keys agree, later scans
// skip it even with Reading.Confirmed.
func (x *Index) ConfirmEmpty(start, end []byte, scan Scanner) error {
	s := span{start, end}
	var candidate *run
	var from int64
	x.withValidRun(s, func(r *run) {
		from = max(r.asOf, x.mu.forgotten)
		if !r.vacant && r.emptyFrom(from) {
			candidate = r
		}
	})
	if candidate == nil {
		return nil
	}
	err := scan.History(start, end, from, func([]byte, int64, int) error { return errStopScan })
	if errors.Is(err, errStopScan) {
		return nil
	}
	if err != nil {
		return err
	}
	x.withValidRun(s, func(r *run) {
		if r == candidate && r.emptyFrom(from) {
			r.vacant = true
		}
	})
	return nil
}

// withValidRun calls fn under the index's locks if s is exactly one valid run.
func (x *Index) withValidRun(s span, fn func(r *run)) {
	x.withRunOf(s.start, func(_ *page, r *run, end []byte) {
		if s.equal(span{r.start, end}) && !slices.ContainsFunc(x.mu.invalid.open, s.overlaps) {
			fn(r)
		}
	})
}

// maybeQueueEmptied has Maintain read a run that deletes of single keys have emptied. Its weight must
// have doubled since the last time, so these reads cost a constant per deleted key.
func (x *Index) maybeQueueEmptied(r *run) {
	if r.count == 0 && r.weight >= max(x.runKeys/4, 2*r.emptiedAt) {
		r.emptiedAt = r.weight
		x.emptied.push(r)
	}
}

// confirmEmptied reads at most limit of the queued runs. One whose deletes are not committed yet is
// left to the first scan.
func (x *Index) confirmEmptied(scan Scanner, limit int) error {
	for range limit {
		r := x.emptied.pop()
		if r == nil {
			break
		}
		var end []byte
		if !x.withRun(r, func(_ *page, runEnd []byte) { end = runEnd }) {
			continue
		}
		if err := x.ConfirmEmpty(r.start, end, scan); err != nil {
			return err
		}
	}
	return nil
}
