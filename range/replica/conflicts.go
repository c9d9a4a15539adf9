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
	// reads and writes hold the spans that are not in a ticket's run, each at the
	// place of its request. Reads do not conflict, so they are never compared.
	reads, writes spans.Tree[*ticket]
	// sorted has a few requests that end with many ascending writes, as in a bulk load. Those are searched in place.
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
	// run is the last accesses, which are not in the trees. It is empty unless the ticket is in conflicts.sorted.
	run []mvcc.Access
}

// unsorted returns the accesses that are in the trees.
func (t *ticket) unsorted() []mvcc.Access { return t.accesses[:len(t.accesses)-len(t.run)] }

// enter adds a request behind all that are there. It reports whether it is
// free at once; if not, unblocked is called for it later.
func (c *conflicts) enter(t *ticket) bool {
	c.newest++
	t.place = c.newest
	if len(t.accesses) >= minSortedSpans && len(c.sorted) < maxSortedRequests {
		t.run = finalRun(t.accesses)
	}
	t.waitFor(c.blockerOf(t))
	if invariants.Enabled {
		c.plain = append(c.plain, t)
		c.plain.verifyBlocker(t)
	}
	if len(t.run) > 0 {
		c.sorted = append(c.sorted, t)
	}
	for i := range t.unsorted() {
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
	if len(t.run) > 0 {
		c.sorted = slices.DeleteFunc(c.sorted, func(other *ticket) bool { return other == t })
	}
	for i := range t.unsorted() {
		a := &t.accesses[i]
		c.nodes += c.treeOf(a).Delete(a.Start, a.End, t.place)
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
	accesses := t.accesses
	if len(t.run) > 0 && !c.mayTouchRun(t) {
		accesses = t.unsorted()
	}
	for i := range accesses {
		a := &accesses[i]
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

// finalRun returns the last spans that are written and each end before the next begins, or nil if these are few.
func finalRun(spans []mvcc.Access) []mvcc.Access {
	first := len(spans)
	for ; first > 0; first-- {
		a := &spans[first-1]
		if !a.Write || endsBefore(a, a) || first < len(spans) && !endsBefore(a, &spans[first]) {
			break
		}
	}
	if len(spans)-first < minSortedSpans {
		return nil
	}
	return spans[first:]
}

// mayTouchRun reports whether the trees have a span of an earlier request between the ends of a ticket's run.
func (c *conflicts) mayTouchRun(t *ticket) bool {
	start, end := t.run[0].Start, t.run[len(t.run)-1].End
	_, _, written, writeNodes := c.writes.Latest(start, end, 0, t.place)
	_, _, read, readNodes := c.reads.Latest(start, end, 0, t.place)
	c.nodes += writeNodes + readNodes
	return written || read
}

// endsBefore reports whether a ends at or before the start of b.
func endsBefore(a, b *mvcc.Access) bool {
	return len(a.End) > 0 && bytes.Compare(a.End, b.Start) <= 0
}

// conflictsWith reports whether the run of t conflicts with another request.
func (t *ticket) conflictsWith(other *ticket) bool {
	own, theirs := t.run, other.accesses
	if run := other.run; len(run) > 0 && (endsBefore(&own[len(own)-1], &run[0]) || endsBefore(&run[len(run)-1], &own[0])) {
		theirs = other.unsorted()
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
