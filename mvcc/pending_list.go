package mvcc

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"sort"
)

// pendingList has deletions in the order of revision and sub. It is immutable. A delete over thousands of ranges makes
// a deletion in each, so they are kept in runs: a change copies one run, and the search for a key skips those that lie elsewhere.
type pendingList []*pendingRun

// maxRunLength makes both levels about equally long for some thousands of deletions.
const maxRunLength = 64

// pendingRun is a part of a list. It is never empty.
type pendingRun struct {
	deletions []pendingDeletion
	// [lower, upper) includes the bounds of all its deletions.
	lower, upper []byte
	stats        PendingStats
}

// newPendingList takes over deletions that are in order.
func newPendingList(deletions []pendingDeletion) (list pendingList) {
	length := len(deletions)
	if length > maxRunLength {
		length = maxRunLength/2 + 1
	}
	for run := range slices.Chunk(deletions, max(length, 1)) {
		list = append(list, newPendingRun(run))
	}
	return list
}

func newPendingRun(deletions []pendingDeletion) *pendingRun {
	r := &pendingRun{deletions: deletions, lower: deletions[0].lower, upper: deletions[0].upper}
	for i := range deletions {
		p := &deletions[i]
		if bytes.Compare(p.lower, r.lower) < 0 {
			r.lower = p.lower
		}
		if bytes.Compare(p.upper, r.upper) > 0 {
			r.upper = p.upper
		}
		r.stats.add(p.stats())
	}
	return r
}

func comparePending(a, b *pendingDeletion) int {
	return cmp.Or(cmp.Compare(a.rev, b.rev), cmp.Compare(a.sub, b.sub))
}

// each yields the deletions, which must not be changed.
func (l pendingList) each() iter.Seq[*pendingDeletion] {
	return func(yield func(*pendingDeletion) bool) {
		for _, r := range l {
			for i := range r.deletions {
				if !yield(&r.deletions[i]) {
					return
				}
			}
		}
	}
}

// touching yields the deletions that have keys of [start, end), end empty for the end of the keyspace.
func (l pendingList) touching(start, end []byte) iter.Seq[*pendingDeletion] {
	return func(yield func(*pendingDeletion) bool) {
		if len(l) == 0 {
			return
		}
		lower, upper := VersionSpan(start, end)
		for _, r := range l {
			if len(end) > 0 && bytes.Compare(upper, r.lower) < 0 || bytes.Compare(r.upper, lower) < 0 {
				continue
			}
			for i := range r.deletions {
				if p := &r.deletions[i]; p.touches(start, end) && !yield(p) {
					return
				}
			}
		}
	}
}

// find returns the run that has a deletion or would get it, and its place there. The list must not be empty.
func (l pendingList) find(d *pendingDeletion) (run, at int, found bool) {
	run = sort.Search(len(l)-1, func(i int) bool { return comparePending(&l[i+1].deletions[0], d) > 0 })
	deletions := l[run].deletions
	at, found = sort.Find(len(deletions), func(i int) int { return comparePending(d, &deletions[i]) })
	return run, at, found
}

// has reports whether the list has a deletion with the revision and sub of d.
func (l pendingList) has(d *pendingDeletion) bool {
	if len(l) == 0 {
		return false
	}
	_, _, found := l.find(d)
	return found
}

// with returns the list with d, in place of an earlier state of it. That stays blocked, and so is a new one that needs a blocked one.
func (l pendingList) with(d pendingDeletion) pendingList {
	if len(l) == 0 {
		d.blocked = false
		return newPendingList([]pendingDeletion{d})
	}
	run, at, found := l.find(&d)
	old := l[run].deletions
	rest := old[at:]
	if found {
		d.blocked = old[at].blocked
		rest = rest[1:]
	} else {
		d.blocked = l.blocks(&d)
	}
	return l.withRun(run, slices.Concat(old[:at], []pendingDeletion{d}, rest))
}

// without returns the list without a deletion.
func (l pendingList) without(d *pendingDeletion) pendingList {
	if !l.has(d) {
		return l
	}
	run, at, _ := l.find(d)
	old := l[run].deletions
	return l.withRun(run, slices.Concat(old[:at], old[at+1:]))
}

// withRun returns the list with other deletions in place of a run.
func (l pendingList) withRun(run int, deletions []pendingDeletion) pendingList {
	return slices.Concat(l[:run], newPendingList(deletions), l[run+1:])
}

// blocks reports whether an earlier deletion is blocked and has keys of d.
func (l pendingList) blocks(d *pendingDeletion) bool {
	if l.stats().Blocked == 0 {
		return false
	}
	for p := range l.each() {
		if p.blocked && comparePending(p, d) < 0 && d.touches(p.start, p.end) {
			return true
		}
	}
	return false
}

func (l pendingList) stats() (sum PendingStats) {
	for _, r := range l {
		sum.add(r.stats)
	}
	return sum
}

// kills returns the revision at which a version of the key with the prefix was
// deleted, of those up to readRev; 0 if it was not. It is for the newest version at
// or below readRev.
func (l pendingList) kills(prefix []byte, rev, readRev int64) int64 {
	for _, r := range l {
		if bytes.Compare(prefix, r.lower) < 0 || bytes.Compare(prefix, r.upper) >= 0 {
			continue
		}
		for i := range r.deletions {
			p := &r.deletions[i]
			if p.rev > readRev {
				return 0
			}
			if rev < p.rev && p.covers(prefix) {
				return p.rev
			}
		}
	}
	return 0
}

// killsKey is kills for a user key.
func (l pendingList) killsKey(key []byte, rev, readRev int64) bool {
	var few [128]byte
	return len(l) > 0 && l.kills(appendVersionPrefix(few[:0], key), rev, readRev) != 0
}

// from returns the revision of the oldest deletion above after of keys in
// [start, end), end empty for the end of the keyspace, latestRevision if there is none.
func (l pendingList) from(start, end []byte, after int64) int64 {
	for p := range l.touching(start, end) {
		if p.rev > after {
			return p.rev
		}
	}
	return latestRevision
}
