package counts

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"
)

// Verify compares the run that holds key and its caches with the keys, and rebuilds what differs or what
// a start has left out. All changes of the run up to rev must be applied and committed; later ones may go on.
// It returns the end of the run, and whether it found a difference or rebuilt a distrusted run.
//
// ErrUnsettled means that the call must be repeated with a newer revision.
func (x *Index) Verify(key []byte, rev int64, scan Scanner) (end []byte, differed bool, err error) {
	if err := x.cutUncounted(key, scan); err != nil {
		return nil, false, err
	}
	return x.verify(x.recallAll(key), rev, scan)
}

// maybeRecall restores the history that the run of an edge lacks from its keys, so that later counts need no look.
func (x *Index) maybeRecall(e edge, scan Scanner) {
	if e.recall != nil && e.recall.committed != 0 {
		_, _, _ = x.verify(e.recall.run, e.recall.committed, scan) // the count reads the same keys, and meets their errors
	}
}

func (x *Index) verify(r *run, rev int64, scan Scanner) (end []byte, differed bool, err error) {
	x.mu.RLock()
	_, end, ok := x.mu.dir.locate(r)
	f := found{span: span{r.start, end}, forgotten: x.mu.forgotten, resets: x.resets.Load()}
	x.mu.RUnlock()
	if !ok {
		return nil, false, ErrUnsettled
	}
	if f.changes, err = scanChanges(scan, f.start, f.end, f.forgotten); err != nil {
		return nil, false, err
	}
	f.floor = max(f.forgotten, scan.GapFloor(f.start, f.end))
	f.upTo = max(rev, f.floor)
	f.changes = slices.DeleteFunc(f.changes, func(c keyChange) bool { return c.rev > f.upTo })
	f.count, f.hist = fold(f.changes, f.floor)
	f.live = liveKeys(f.changes)
	differed, err = x.reconcile(r, &f, rev, scan)
	if differed && !f.uncounted { // an uncounted run has no row
		// Only the range's own batches may correct its rows, so the next start counts these keys.
		err = errors.Join(err, x.engine.Set(invalidKey(f.span), invalidRow, pebble.NoSync))
	}
	return end, differed, err
}

// found is what the keys of a run show of the revisions from floor to upTo.
type found struct {
	span
	// forgotten and resets are those of the index before the keys were read.
	forgotten, resets int64
	floor, upTo       int64
	changes           []keyChange // in key order
	hist              history
	// count and live are the state at upTo.
	count int64
	live  [][]byte
	// uncounted is what reconcile has found the run to be.
	uncounted bool
}

// liveKeys returns the keys that changes in key order leave live.
func liveKeys(changes []keyChange) (live [][]byte) {
	var sum int64
	for i, c := range changes {
		if sum += c.delta; i+1 < len(changes) && bytes.Equal(changes[i+1].key, c.key) {
			continue
		}
		if sum > 0 {
			live = append(live, c.key)
		}
		sum = 0
	}
	return live
}

func (f *found) liveIn(s span) [][]byte {
	from, _ := slices.BinarySearchFunc(f.live, s.start, bytes.Compare)
	rest := f.live[from:]
	return rest[:sort.Search(len(rest), func(i int) bool { return !s.holds(rest[i]) })]
}

// reconcile makes r agree with f, unless the index has changed since the keys were read.
func (x *Index) reconcile(r *run, f *found, rev int64, scan Scanner) (differed bool, err error) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	loc, end, ok := x.mu.dir.locate(r)
	if !ok || !sameEnd(end, f.end) || !x.followsLocked(f.span, f.forgotten, f.resets) {
		return false, ErrUnsettled
	}
	p := x.mu.dir.pages[loc.page]
	p.mu.Lock()
	defer p.mu.Unlock()
	defer x.maybeEvictLocked(p, r)
	f.uncounted = r.uncounted
	// Up to the floor, the keys do not show which changes they have.
	needed := f.floor
	if r.loaded != 0 {
		needed = max(needed, r.loaded, r.ignoreUpTo)
	}
	if rev < min(needed, r.asOf) || x.floorLocked(scan, f.span) != f.floor {
		return false, ErrUnsettled
	}
	if !r.distrusted() {
		detail := f.differenceOf(r)
		if detail == "" {
			if detail = f.differenceOfCaches(p, r); detail != "" {
				x.reportLocked(r, detail)
				r.steps = nil
				r.lists.dropAll()
				p.sum()
			}
			if r.loaded != 0 {
				x.rebuildLocked(r, f)
				p.sum()
			}
			return detail != "", nil
		}
		x.distrustLocked(p, r, 0, detail)
		differed = true
	}
	if r.doubt > rev {
		return differed, ErrUnsettled
	}
	x.rebuildLocked(r, f)
	p.sum()
	return true, nil
}

// differenceOf describes how r differs from the keys, or returns "".
func (f *found) differenceOf(r *run) string {
	if n := r.countAt(f.upTo); n != f.count {
		return fmt.Sprintf("counted %d of %d keys at revision %d", n, f.count, f.upTo)
	}
	from := max(f.floor, r.loaded)
	own := slices.DeleteFunc(r.hist.appendAfter(nil, from), func(e entry) bool { return e.rev > f.upTo })
	if !slices.Equal(own, f.hist.appendAfter(nil, from)) {
		return fmt.Sprintf("a count between revisions %d and %d is wrong", f.floor, f.upTo)
	}
	if n := len(f.live); n > 0 && r.loaded == 0 && (bytes.Compare(f.live[0], r.minKey) < 0 || bytes.Compare(r.maxKey, f.live[n-1]) < 0) {
		return "a key lies outside the bounds of its run"
	}
	return ""
}

// differenceOfCaches is differenceOf for steps, key lists and the sums of the page.
func (f *found) differenceOfCaches(p *page, r *run) string {
	for i, t := range r.steps {
		if t.count == unknownCount || t.asOf > f.upTo {
			continue
		}
		if n := int64(len(f.liveIn(r.steps.all(i, f.end)))); n != t.count {
			return fmt.Sprintf("a step counted %d of %d keys", t.count, n)
		}
	}
	for _, l := range r.lists {
		if l.asOf <= f.upTo && slices.ContainsFunc(f.liveIn(l.span), func(key []byte) bool {
			_, listed := slices.BinarySearchFunc(l.keys, key, bytes.Compare)
			return !listed
		}) {
			return "a key list lacks a live key"
		}
	}
	sums := page{runs: p.runs}
	if sums.sum(); sums.count != p.count || sums.asOf > p.asOf {
		return "a page differs from the sum of its runs"
	}
	return ""
}

// rebuildLocked makes the distrusted or loaded run r from f and from its own changes above f.upTo.
func (x *Index) rebuildLocked(r *run, f *found) {
	cut := x.cutterLocked()
	n := cut.runOf(part{changes: f.changes})
	if r.asOf > f.upTo {
		later, created := r.hist.folded(f.upTo)
		n.takeOver(&run{count: later.sum, weight: created, hist: later, asOf: r.asOf, anchor: r.anchor, minKey: r.minKey, maxKey: r.maxKey})
	}
	if r.loaded > max(cut.forgotten, noHistory) || n.asOf != r.asOf || !r.hist.equalAfter(&n.hist, cut.forgotten) {
		r.chunks.current = false
	}
	r.vacant = n.vacant
	r.uncounted = false
	r.count, r.hist, r.weight, r.minKey, r.maxKey = n.count, n.hist, n.weight, n.minKey, n.maxKey
	r.asOf, r.anchor, r.ignoreUpTo = n.asOf, n.anchor, min(r.ignoreUpTo, n.asOf)
	r.doubt, r.loaded, r.settled, r.dirty = 0, 0, n.settled, true
	if r.split != nil {
		r.split = &pendingSplit{after: r.asOf, anchor: r.anchor}
	}
	x.maybeQueueSplit(r)
}
