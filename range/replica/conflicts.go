package replica

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/mvcc/spans"
)

// conflicts orders the requests of a range that touch the same keys.
//
// A request enters when it arrives or has waited for the link, with every span it may touch, and leaves
// when what it does is known: a write when its revision is granted (or when it
// turns out to change nothing), a latch when it is released, either of them when it
// is given up. A request is *unblocked* once every earlier one that conflicts with it
// has left. Two requests conflict if their spans overlap and one of them writes there.
//
// So requests on one key go in the order of their arrival, others pass, and a
// latch over a wide span cannot be starved by a stream of writes behind it.
//
// A request waits for one other at a time: the latest of the earlier ones that
// conflict with it. When that leaves, it looks for another. As requests leave in the
// order of their arrival, or nearly so, there is none then, and each has looked twice,
// whatever the number of those that it stands behind.
type conflicts struct {
	// reads and writes hold the spans of the requests that are not in sorted, each at the
	// place of its request. Reads do not conflict, so they are never compared.
	reads, writes spans.Tree[*ticket]
	// sorted has a few requests that write many ascending spans, as in a bulk load. They are searched in place.
	sorted []*ticket
	// newest is the place of the request that came last.
	newest uint64
	// unblocked receives requests, in the order in which they become free.
	unblocked func(*ticket)
	// nodes counts what was looked at.
	nodes int
	// plain is kept only in the invariants build.
	plain plainConflicts
}

// ticket is the place of one request in the table.
type ticket struct {
	owner    *request
	accesses []mvcc.Access
	// place grows with each request that enters.
	place uint64
	// blocker is who the request waits for, in whose list of waiters it is then.
	blocker                *ticket
	firstWaiter            *ticket
	prevWaiter, nextWaiter *ticket
	left                   bool
	// sorted: it is in conflicts.sorted, and not in the trees.
	sorted bool
}

// enter adds a request behind all that are there. It reports whether it is
// free at once; if not, unblocked is called for it later.
func (c *conflicts) enter(t *ticket) bool {
	c.newest++
	t.place = c.newest
	t.sorted = len(t.accesses) >= minSortedSpans && len(c.sorted) < maxSortedRequests && ascendingWrites(t.accesses)
	t.waitFor(c.blockerOf(t))
	if invariants.Enabled {
		c.plain = append(c.plain, t)
		c.plain.verifyBlocker(t)
	}
	if t.sorted {
		c.sorted = append(c.sorted, t)
		return t.blocker == nil
	}
	for i := range t.accesses {
		a := &t.accesses[i]
		c.nodes += c.treeOf(a).Set(a.Start, a.End, t.place, t)
	}
	return t.blocker == nil
}

// leave removes a request, free or not, and unblocks those that waited for it and
// have nobody else to wait for. It does nothing if the request has left, or has never entered.
func (c *conflicts) leave(t *ticket) {
	if t.left || t.place == 0 {
		return
	}
	t.left = true
	if invariants.Enabled {
		c.plain.remove(t)
	}
	if t.sorted {
		c.sorted = slices.DeleteFunc(c.sorted, func(other *ticket) bool { return other == t })
	} else {
		for i := range t.accesses {
			a := &t.accesses[i]
			c.nodes += c.treeOf(a).Delete(a.Start, a.End, t.place)
		}
	}
	t.stopWaiting()
	if t.firstWaiter == nil {
		return
	}
	var waiters []*ticket
	for w := t.firstWaiter; w != nil; w = w.nextWaiter {
		waiters = append(waiters, w)
	}
	slices.SortFunc(waiters, func(a, b *ticket) int { return cmp.Compare(a.place, b.place) })
	for _, w := range waiters {
		w.stopWaiting()
		w.waitFor(c.blockerOf(w))
		if invariants.Enabled {
			c.plain.verifyBlocker(w)
		}
		if w.blocker == nil {
			c.unblocked(w)
		}
	}
}

// blockerOf returns the latest of the requests before t that conflict with it, nil if
// there is none.
func (c *conflicts) blockerOf(t *ticket) (blocker *ticket) {
	var latest uint64
	look := func(in *spans.Tree[*ticket], a *mvcc.Access) {
		found, place, ok, nodes := in.Latest(a.Start, a.End, latest, t.place)
		c.nodes += nodes
		if ok {
			blocker, latest = found, place
		}
	}
	for i := range t.accesses {
		a := &t.accesses[i]
		look(&c.writes, a)
		if a.Write {
			look(&c.reads, a)
		}
	}
	for _, other := range slices.Backward(c.sorted) {
		if latest < other.place && other.place < t.place && other.conflictsWith(t) {
			return other
		}
	}
	return blocker
}

// Every request searches all sorted ones, so only a few large ones stay out of the trees.
const minSortedSpans, maxSortedRequests = 32, 16

// ascendingWrites reports whether each span is written, and ends before the next begins.
func ascendingWrites(spans []mvcc.Access) bool {
	for i := range spans {
		if !spans[i].Write || endsBefore(&spans[i], &spans[i]) || i > 0 && !endsBefore(&spans[i-1], &spans[i]) {
			return false
		}
	}
	return true
}

// endsBefore reports whether a ends at or before the start of b.
func endsBefore(a, b *mvcc.Access) bool {
	return len(a.End) > 0 && bytes.Compare(a.End, b.Start) <= 0
}

// conflictsWith reports whether t, which is sorted, conflicts with another request.
func (t *ticket) conflictsWith(other *ticket) bool {
	own, theirs := t.accesses, other.accesses
	if other.sorted && (endsBefore(&own[len(own)-1], &theirs[0]) || endsBefore(&theirs[len(theirs)-1], &own[0])) {
		return false
	}
	for i := range theirs {
		a := &theirs[i]
		if at := sort.Search(len(own), func(j int) bool { return !endsBefore(&own[j], a) }); at < len(own) && !endsBefore(a, &own[at]) {
			return true
		}
	}
	return false
}

func (c *conflicts) treeOf(a *mvcc.Access) *spans.Tree[*ticket] {
	if a.Write {
		return &c.writes
	}
	return &c.reads
}

// waitFor puts t, which waits for nobody, among the waiters of a blocker.
func (t *ticket) waitFor(blocker *ticket) {
	if blocker == nil {
		return
	}
	t.blocker = blocker
	t.nextWaiter = blocker.firstWaiter
	if t.nextWaiter != nil {
		t.nextWaiter.prevWaiter = t
	}
	blocker.firstWaiter = t
}

func (t *ticket) stopWaiting() {
	if t.blocker == nil {
		return
	}
	if t.prevWaiter != nil {
		t.prevWaiter.nextWaiter = t.nextWaiter
	} else {
		t.blocker.firstWaiter = t.nextWaiter
	}
	if t.nextWaiter != nil {
		t.nextWaiter.prevWaiter = t.prevWaiter
	}
	t.blocker, t.prevWaiter, t.nextWaiter = nil, nil, nil
}
