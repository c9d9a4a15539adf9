package counts

import (
	"bytes"
	"math"
)

// A scan that decides what is written may not rely on a count alone. It skips only vacant runs, whose
// emptiness has a second witness: a deletion of their whole span, or a read of their keys. Any creation
// ends that, whatever the count says.

// vacantAt reports whether r is known to have no live key at rev.
func (r *run) vacantAt(rev int64) bool { return r.vacant && r.emptyFrom(rev) }

// emptyFrom reports whether r is counted as empty at rev and ever since.
func (r *run) emptyFrom(rev int64) bool { return r.count == 0 && r.asOf <= rev && !r.distrusted() }

// ConfirmEmpty reports that a scan of [start, end) has found no live key. If the span is a run whose
// count agrees, later scans skip it even with Reading.Confirmed.
func (x *Index) ConfirmEmpty(start, end []byte, at Reading) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	d := &x.mu.dir
	loc := d.find(start)
	p, r := d.pages[loc.page], d.at(loc)
	if !bytes.Equal(r.start, start) || !sameEnd(d.runEnd(loc), end) || !x.describesLocked(span{start, end}, at) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.emptyFrom(at.Revision) {
		r.vacant = true
	}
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
		x.mu.RLock()
		_, end, ok := x.mu.dir.locate(r)
		at := Reading{Revision: math.MaxInt64, Resets: x.resets.Load()}
		x.mu.RUnlock()
		if !ok {
			continue
		}
		live, err := scan.CountAt(r.start, end, at.Revision, 0, nil)
		if err != nil {
			return err
		}
		if live == 0 {
			x.ConfirmEmpty(r.start, end, at)
		}
	}
	return nil
}
