package counts

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// EnsureBoundary makes a run begin at key, because a range does: revisions grow
// within a range, not over several. It is called after the batch that applied
// the split is committed, and before anything more is applied to either half; and
// after a start for all ranges, before anything is applied. It commits the boundary, without a sync.
//
// If the keys contradict the run, or scan cannot read them, both halves are distrusted.
// So the boundary is made even if scan's error is returned.
func (x *Index) EnsureBoundary(key []byte, scan Scanner) error {
	key = slices.Clone(key)
	var scanErr error
	for failures := 0; ; {
		var whole *run
		err := x.restructure(func(b *pebble.Batch) (err error) {
			whole, err = x.tryBoundaryLocked(b, key)
			return err
		})
		if err != nil {
			return err
		}
		if whole == nil {
			return scanErr
		}
		done, err := x.splitRun(whole, key, true, scan)
		switch {
		case err != nil:
			scanErr = err
			x.distrust(whole, "")
		case !done && failures >= maxSplitAttempts:
			x.distrust(whole, "the keys at a range boundary differ from their counts")
		case !done:
			failures++
		}
	}
}

// tryBoundaryLocked makes and stores the boundary if it is missing. If that takes a look at the keys,
// it returns the run to be split instead.
func (x *Index) tryBoundaryLocked(b *pebble.Batch, key []byte) (toSplit *run, err error) {
	d := &x.mu.dir
	if _, r := d.run(key); !bytes.Equal(r.start, key) && !x.tryCutLocked(key) {
		return r, nil
	}
	at := d.find(key)
	r := d.at(at)
	if r.boundary {
		return nil, nil
	}
	r.boundary = true
	r.inheritRows(r)
	return nil, x.stageTiedLocked(b, at)
}

// tryCutLocked makes a run begin at key, where none does, if that takes no look at the keys. Both
// halves of a distrusted run are distrusted.
func (x *Index) tryCutLocked(key []byte) bool {
	at := x.mu.dir.find(key)
	r := x.mu.dir.at(at)
	if !r.distrusted() && r.straddles(key) {
		return false
	}
	left, right := newRun(r.start, x.runKeys), newRun(key, x.runKeys)
	left.boundary = r.boundary
	switch {
	case r.distrusted():
		left.doubt, right.doubt = max(r.doubt, r.asOf), max(r.doubt, r.asOf)
		left.uncounted, right.uncounted = r.uncounted, r.uncounted
	case r.maxKey == nil || bytes.Compare(r.maxKey, key) < 0:
		left = r
	default:
		right.takeOver(r)
		x.maybeQueueSplit(right)
	}
	x.mu.dir.replace(at, left, right)
	return true
}

// Cut makes a run begin at key if that takes a look at the keys, so that
// EnsureBoundary, which is called where others wait, need not look. It may be
// called at any time and promises nothing: changes that are not committed yet may
// keep the run whole, and a compaction may put it together again.
func (x *Index) Cut(key []byte, scan Scanner) error {
	var whole *run
	x.withRunOf(key, func(_ *page, r *run, _ []byte) {
		if !bytes.Equal(r.start, key) && r.straddles(key) {
			whole = r
		}
	})
	if whole == nil {
		return nil
	}
	_, err := x.splitRun(whole, slices.Clone(key), false, scan)
	return err
}

// ReleaseBoundary takes back EnsureBoundary: two ranges became one, both had
// applied all they ever will, and revisions grow over both from now on.
//
// It writes nothing. A crash before the run's next change leaves a needless boundary.
func (x *Index) ReleaseBoundary(key []byte) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if _, r := x.mu.dir.run(key); bytes.Equal(r.start, key) && r.boundary {
		r.boundary = false
		r.inheritRows(r)
	}
}
