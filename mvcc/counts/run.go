package counts

import (
	"bytes"
	"hash/crc32"
	"slices"
)

// run is the counts of the keys from its start to the start of the next one.
type run struct {
	start []byte // never changed

	// The rest is guarded by the page's lock.

	count int64
	// asOf is the newest revision applied to the run; ignoreUpTo the one that
	// the run had when it was loaded: changes up to it may be told again.
	asOf, ignoreUpTo int64
	// anchor names a key that changed at asOf (keySum): who sees that change has
	// all changes of the run, as their batches are committed in order.
	anchor uint32
	// settled is a revision up to which the run's changes are committed. A Scanner cannot show
	// that at or below a GC threshold.
	settled int64
	// loaded is 0, or says that the run comes from a row or has evicted history. Memory then lacks the
	// history up to this revision, and minKey and maxKey bound only the keys of changes above ignoreUpTo.
	loaded int64
	// minKey and maxKey bound the keys that the count or the history knows of;
	// nil if there are none.
	minKey, maxKey []byte
	// weight is the live keys at the forgotten revision plus the creations
	// since: about the number of keys that a look at the run meets.
	weight int64
	// removed estimates the keys that compactions have turned into LSM tombstones (tombstones.go).
	removed int64
	// emptiedAt is the weight at which the run was last queued as emptied.
	emptiedAt int64
	hist      history
	steps     steps
	lists     keyLists
	// doubt, unless 0, is the revision up to which the run is not trusted (distrust.go).
	doubt int64
	// boundary: a range begins here, so the run is never merged with the one
	// before it.
	boundary bool
	gone     bool // no longer part of the index
	vacant   bool // see vacant.go
	// uncounted says that the run has been distrusted since the start, and has no count row (recount.go).
	uncounted bool
	storage

	splitAt int64 // weight from which a split is wanted
	split   *pendingSplit
}

// noHistory is run.loaded once the missing history is forgotten. No change has this revision in a store.
const noHistory = 1

// pendingSplit is what happened to a run since a split of it is wanted: a
// Scanner may lack it as long as the batch that holds it is not committed.
type pendingSplit struct {
	// The changes after this revision are all in recent; anchor names a key that
	// changed at it.
	after  int64
	anchor uint32
	recent []keyChange
}

func newRun(start []byte, runKeys int64) *run {
	return &run{start: start, splitAt: runKeys + 1}
}

func keySum(key []byte) uint32 { return crc32.Checksum(key, castagnoli) }

// apply records that a key was created or deleted at rev, which is not below asOf.
func (r *run) apply(key []byte, rev, delta int64) {
	r.count += delta
	r.hist.add(rev, delta)
	switch {
	case rev != r.asOf:
		r.asOf, r.anchor = rev, keySum(key)
	case r.anchor == spanAnchor:
		r.anchor = keySum(key)
		if s := r.split; s != nil && s.after == rev {
			s.anchor = r.anchor
		}
	}
	r.dirty = true
	if delta > 0 {
		r.weight++
	}
	if r.maxKey == nil || bytes.Compare(key, r.maxKey) > 0 {
		r.maxKey = append(r.maxKey[:0], key...)
	}
	if r.minKey == nil || bytes.Compare(key, r.minKey) < 0 {
		r.minKey = append(r.minKey[:0], key...)
	}
	if s := r.split; s != nil && rev > s.after {
		if len(s.recent) == maxPendingChanges {
			s.after, s.anchor, s.recent = rev, keySum(key), nil
			return
		}
		s.recent = append(s.recent, keyChange{slices.Clone(key), rev, delta})
	}
}

// knows says whether the run had the changes of the revision when it was loaded.
func (r *run) knows(rev int64) bool { return rev <= r.ignoreUpTo }

// lacks says whether the count at rev needs history that the run has not got.
func (r *run) lacks(rev int64) bool { return rev < min(r.loaded, r.asOf) }

// straddles says whether the run may know of keys on both sides of a cut at key.
func (r *run) straddles(key []byte) bool {
	return r.loaded != 0 || r.maxKey != nil && bytes.Compare(r.minKey, key) < 0 && bytes.Compare(key, r.maxKey) <= 0
}

// takeOver adds to r all that o has: a neighbour in the same range, so what one
// of them has seen up to a revision the other has, too.
func (r *run) takeOver(o *run) {
	if r.hist.oldest() == 0 {
		r.hist = o.hist
	} else if o.hist.oldest() != 0 {
		r.hist = merged(&r.hist, &o.hist)
	}
	r.count += o.count
	r.weight += o.weight
	r.removed += o.removed
	r.vacant = r.vacant && o.vacant
	r.steps = nil
	r.lists.dropAll()
	if o.asOf > r.asOf {
		r.asOf, r.anchor = o.asOf, o.anchor
	}
	r.ignoreUpTo = max(r.ignoreUpTo, o.ignoreUpTo)
	r.settled, r.loaded = max(r.settled, o.settled), max(r.loaded, o.loaded)
	if r.minKey == nil || o.minKey != nil && bytes.Compare(o.minKey, r.minKey) < 0 {
		r.minKey = o.minKey
	}
	if r.maxKey == nil || o.maxKey != nil && bytes.Compare(o.maxKey, r.maxKey) > 0 {
		r.maxKey = o.maxKey
	}
	r.dirty = true
}

// countAt returns the count at a revision that the run does not lack.
func (r *run) countAt(rev int64) int64 {
	if r.asOf <= rev {
		return r.count
	}
	return r.count - r.hist.after(rev)
}

// within says whether some or all of what the run knows lies in s, which overlaps it. end is that of the run.
func (r *run) within(s span, end []byte) (some, all bool) {
	switch {
	case r.loaded != 0:
		return true, s.covers(span{r.start, end})
	case r.maxKey == nil:
		return false, false
	case bytes.Compare(s.start, r.minKey) <= 0 && s.reaches(r.maxKey):
		return true, true
	}
	return bytes.Compare(s.start, r.maxKey) <= 0 && s.reaches(r.minKey), false
}

// unrecorded returns the newest change that is not recorded for a split of the run.
func (r *run) unrecorded() (rev int64, anchor uint32) {
	if s := r.split; s != nil {
		return s.after, s.anchor
	}
	return r.asOf, r.anchor
}

// shows says whether changes include the one that an anchor names.
func shows(changes []keyChange, rev int64, anchor uint32) bool {
	return slices.ContainsFunc(changes, func(c keyChange) bool {
		return c.rev == rev && (keySum(c.key) == anchor || anchor == spanAnchor && c.delta < 0)
	})
}
