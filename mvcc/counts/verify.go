package counts

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/keys"
)

// Verify compares the run that holds key, its caches and its stored row with the keys, and rebuilds
// what differs. All changes of the run up to rev must be applied and committed; later ones may go on.
// It returns the end of the run, and whether it found a difference or rebuilt a distrusted run.
//
// ErrUnsettled means that the call must be repeated with a newer revision.
func (x *Index) Verify(key []byte, rev int64, scan Scanner, engine pebble.Reader) (end []byte, differed bool, err error) {
	x.mu.RLock()
	_, r := x.mu.dir.run(key)
	_, end, _ = x.mu.dir.locate(r)
	at := Reading{Revision: x.mu.forgotten, Resets: x.resets.Load()}
	x.mu.RUnlock()

	s := span{r.start, end}
	f := found{span: s, floor: max(at.Revision, gapFloor(scan, s.start, s.end))}
	if f.changes, err = scanChanges(scan, s.start, s.end, at.Revision); err != nil {
		return nil, false, err
	}
	f.upTo = max(rev, f.floor)
	f.changes = slices.DeleteFunc(f.changes, func(c keyChange) bool { return c.rev > f.upTo })
	f.count, f.hist = fold(f.changes, f.floor)
	f.live = liveKeys(f.changes)
	if differed, err = x.reconcile(r, &f, rev, at); err != nil || differed {
		return end, differed, err
	}
	return end, x.verifyStored(r, s, engine), nil
}

// found is what the keys of a run show of the revisions from floor to upTo.
type found struct {
	span
	floor, upTo int64
	changes     []keyChange // in key order
	hist        history
	// count and live are the state at upTo.
	count int64
	live  [][]byte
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
func (x *Index) reconcile(r *run, f *found, rev int64, at Reading) (differed bool, err error) {
	x.checkpointMu.RLock()
	defer x.checkpointMu.RUnlock()
	x.mu.RLock()
	defer x.mu.RUnlock()
	loc, end, ok := x.mu.dir.locate(r)
	if !ok || !sameEnd(end, f.end) || !x.describesLocked(f.span, at) {
		return false, ErrUnsettled
	}
	p := x.mu.dir.pages[loc.page]
	p.mu.Lock()
	defer p.mu.Unlock()
	if rev < min(f.floor, r.asOf) { // up to the floor, the keys do not show which changes they have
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
	var own history
	r.hist.each(func(rev, delta int64) {
		if f.floor < rev && rev <= f.upTo {
			own.add(rev, delta)
		}
	})
	if !own.equal(&f.hist) {
		return fmt.Sprintf("a count between revisions %d and %d is wrong", f.floor, f.upTo)
	}
	if n := len(f.live); n > 0 && (bytes.Compare(f.live[0], r.minKey) < 0 || bytes.Compare(r.maxKey, f.live[n-1]) < 0) {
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

// rebuildLocked makes the distrusted run r from f and from its own changes above f.upTo.
func (x *Index) rebuildLocked(r *run, f *found) {
	cut := x.cutterLocked()
	n := cut.runOf(part{changes: f.changes})
	if r.asOf > f.upTo {
		later, created := r.hist.folded(f.upTo)
		n.takeOver(&run{count: later.sum, weight: created, hist: later, asOf: r.asOf, anchor: r.anchor, minKey: r.minKey, maxKey: r.maxKey})
	}
	r.count, r.hist, r.weight, r.minKey, r.maxKey = n.count, n.hist, n.weight, n.minKey, n.maxKey
	r.asOf, r.anchor, r.ignoreUpTo = n.asOf, n.anchor, min(r.ignoreUpTo, n.asOf)
	r.doubt, r.below, r.dirty = 0, false, true
	if r.split == nil && r.weight < r.splitAt {
		return
	}
	if r.split == nil {
		x.splits.push(r)
	}
	r.split = &pendingSplit{after: r.asOf, anchor: r.anchor}
}

// verifyStored compares the rows in the span of r with the index, and has the next checkpoint
// correct them. It reports whether they differed. Unreadable rows are left to the next start.
func (x *Index) verifyStored(r *run, s span, engine pebble.Reader) (differed bool) {
	x.checkpointMu.RLock()
	seq := x.checkpoint.seq
	x.checkpointMu.RUnlock()
	rows, err := storedRuns(engine, s)
	if err != nil {
		return false
	}
	x.checkpointMu.RLock()
	defer x.checkpointMu.RUnlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	loc, end, ok := x.mu.dir.locate(r)
	if !ok || !sameEnd(end, s.end) || seq != x.checkpoint.seq {
		return false
	}
	differed = !r.dirty && !r.sameAs(rows[string(r.start)], x.mu.forgotten)
	delete(rows, string(r.start))
	for start := range rows { // in any order: they form a set
		if _, dead := x.mu.dir.dead[start]; !dead {
			x.mu.dir.dead[start], differed = struct{}{}, true
		}
	}
	if differed {
		x.reportLocked(r, "the stored counts differ from those in memory")
		r.dirty, x.mu.dir.pages[loc.page].dirty = true, true
	}
	return differed
}

// storedRuns returns the stored runs that start in s, with nil for a row that does not decode.
func storedRuns(engine pebble.Reader, s span) (runs map[string]*run, err error) {
	upper := []byte{keys.CountPrefix + 1}
	if s.end != nil {
		upper = runKey(s.end)
	}
	it, err := engine.NewIter(&pebble.IterOptions{LowerBound: runKey(s.start), UpperBound: upper})
	if err != nil {
		return nil, err
	}
	runs = map[string]*run{}
	for ok := it.First(); ok; ok = it.Next() {
		start := it.Key()[1:]
		runs[string(start)], _ = decodeRun(start, it.Value())
	}
	return runs, errors.Join(it.Error(), it.Close())
}

// sameAs reports whether a stored run, which may be nil, says what r does from forgotten on.
func (r *run) sameAs(stored *run, forgotten int64) bool {
	if stored == nil {
		return false
	}
	own, _ := r.hist.folded(forgotten)
	other, _ := stored.hist.folded(forgotten)
	return r.count == stored.count && r.asOf == stored.asOf && own.equal(&other) &&
		bytes.Equal(r.minKey, stored.minKey) && bytes.Equal(r.maxKey, stored.maxKey)
}
