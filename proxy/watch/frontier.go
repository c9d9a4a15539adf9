package watch

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/mvcc/spans"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Frontier knows of every range up to which revision it is complete on this
// node: no change at or below that revision is still to come (revisions.md R6).
//
// It is fed with the cuts of one subscription, each saying "the newest
// revision is R and range X is complete up to it once it has resolved m(X)",
// and with what feeds of ranges bring, from whatever replica (coverage). A range of
// which m was taken is complete up to the newest R. For one of which it was not,
// the oldest unsatisfied cut is kept and all newer ones are merged into one:
// a range that is always being written to still advances, to the R of that
// oldest cut, and starves nobody.
//
// Completeness belongs to keys, not to range ids: a range that comes out of a
// split starts with what its keys had, and nothing ever goes back, also not
// over a new subscription.
//
// A Frontier is safe for concurrent use. It never blocks and does no I/O.
type Frontier struct {
	mu struct {
		sync.RWMutex
		// horizon has the R of the newest cut; 0 before the first.
		horizon horizon
		scope   scope
		// compacted revision, -1 while nothing was compacted.
		compacted int64
		byID      map[uint64]*mark
		// covered is what was taken from feeds, also of ranges that the directory
		// does not name yet.
		covered coverage
		// pending holds the marks of whose keys the newest m was not taken.
		pending map[uint64]*mark
		// tiles has what the pending ones have.
		tiles tiling
		// inbox has the events that the hub was not told of yet, and news the ranges that have come, gone or moved since.
		inbox inbox
		news  []*mark
		// demand has the ranges that need no feed.
		demand demand
	}
}

// mark is what the frontier knows of one range.
type mark struct {
	id         uint64
	start, end []byte // end empty: to the end of the keyspace
	tile       *spans.Node[tile]
	// told: it is among the news. known: the hub has heard of it. viewed is its tile in the hub's view, which only that uses.
	told, known bool
	viewed      *spans.Node[tile]
	// segment is that of the range's span, if there is one and it is not gone.
	segment *spans.Node[segment]
	// m of the newest cut.
	m int64
	// The rest has a meaning while the range is pending only.
	// complete is the revision up to which the range is complete.
	complete int64
	// (oldestR, oldestM) is the oldest unsatisfied cut.
	oldestR, oldestM int64
	patience         patience // with it
	// stalled counts the ticks for which that cut has been the oldest.
	stalled int
	markDemand
}

// NewFrontier returns a frontier that has seen no cut.
func NewFrontier() *Frontier {
	f := &Frontier{}
	f.mu.compacted = -1
	f.mu.byID = make(map[uint64]*mark)
	f.mu.covered = newCoverage()
	f.mu.pending = make(map[uint64]*mark)
	f.mu.demand.followed = make(map[uint64]*mark)
	return f
}

// Cut takes the next cut of the subscription. Cuts come in the order of the sequencer (S); a
// cut with First begins a new subscription and names every range. The caller
// drops cuts of older sessions and epochs before.
func (f *Frontier) Cut(c *placementpb.Cut) {
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.mu.horizon
	if c.Revision < before.revision {
		// A new sequencer starts above everything that was handed out (R2), and a node
		// never turns back to an older one.
		panic(fmt.Sprintf("watch: cut at revision %d after one at %d", c.Revision, before.revision))
	}
	if f.mu.horizon.revision = c.Revision; !c.Partial {
		f.mu.horizon.whole = c.Revision
	}
	f.mu.compacted = max(f.mu.compacted, c.Compacted)
	if c.First || len(c.Descriptors) > 0 || len(c.Removed) > 0 {
		f.changeLayoutLocked(c, &before)
		f.mu.scope.demandChanges++
		f.rescopeLocked(c)
	} else if c.Scope != nil {
		f.rescopeLocked(c)
	}
	for _, cm := range c.Marks {
		x, ok := f.mu.byID[cm.RangeId]
		if !ok {
			continue // removed in the same cut
		}
		known := before.of(x.start, x.end)
		if cm.Revision > x.m {
			f.mu.demand.raising(x, known)
		}
		if cm.Revision > x.m || c.First {
			x.m = cm.Revision
		}
		f.settleLocked(x, known)
	}
}

// changeLayoutLocked takes the descriptors of a cut. before is the horizon of
// the cut before it, up to which every range that is not pending is complete. Its
// cost follows the ranges that the cut names.
func (f *Frontier) changeLayoutLocked(c *placementpb.Cut, before *horizon) {
	ms := make(map[uint64]int64, len(c.Marks))
	for _, cm := range c.Marks {
		ms[cm.RangeId] = cm.Revision
	}
	named := make([]*mark, len(c.Descriptors))
	remote, unwatched := make([]bool, len(named)), make([]bool, len(named))
	for i, d := range c.Descriptors {
		x := &mark{id: d.RangeId, start: d.Start, end: d.End}
		// The keys of the span stay complete up to where they were.
		x.complete = f.mu.tiles.complete(x.start, x.end, before.of(x.start, x.end))
		if prior := f.mu.byID[x.id]; prior != nil && !c.First {
			x.m = prior.m
		}
		if m, ok := ms[x.id]; ok {
			x.m = m
		}
		if prior := f.mu.byID[x.id]; prior != nil && prior.span().Equal(x.span()) {
			if x.m > prior.m {
				f.mu.demand.raising(prior, before.of(x.start, x.end))
			}
			x.quietR, x.quietM, x.changed = prior.quietR, prior.quietM, prior.changed
		}
		remote[i] = f.mu.demand.remote != nil && f.mu.demand.remote(d)
		unwatched[i] = remote[i] && f.unwatchedLocked(x.span())
		named[i] = x
	}
	if c.First {
		for _, id := range slices.Sorted(maps.Keys(f.mu.byID)) {
			f.removeLocked(id)
		}
	}
	for _, d := range c.Descriptors {
		f.removeLocked(d.RangeId)
	}
	for _, id := range c.Removed {
		f.removeLocked(id)
	}
	for i, x := range named {
		switch {
		case unwatched[i]:
			f.mu.demand.unfollow(x)
		case remote[i]:
			f.mu.demand.followed[x.id] = x
		}
		x.tile = f.mu.tiles.add(x.id, x.start, x.end)
		f.mu.byID[x.id] = x
		f.tellLocked(x)
		f.waitLocked(x)
		f.settleLocked(x, x.complete)
	}
	if len(f.mu.news) > 2*len(f.mu.byID)+1024 {
		// The hub has not asked for long. It need not hear of ranges that have come and gone meanwhile.
		f.mu.news = slices.DeleteFunc(f.mu.news, func(x *mark) bool { return !x.known && f.mu.byID[x.id] != x })
	}
}

func (f *Frontier) removeLocked(id uint64) {
	x := f.mu.byID[id]
	if x == nil {
		return
	}
	f.mu.tiles.tiles.Remove(x.tile)
	f.mu.demand.remove(x)
	delete(f.mu.byID, id)
	delete(f.mu.pending, id)
	f.tellLocked(x)
}

// segmentLocked returns the segment that is the span of a range, nil if it has several,
// or a part of one.
func (f *Frontier) segmentLocked(x *mark) *spans.Node[segment] {
	if x.segment == nil || x.segment.Item.gone {
		x.segment = f.mu.covered.exact(x.span())
	}
	return x.segment
}

func (x *mark) span() rangepb.Span { return rangepb.Span{Start: x.start, End: x.end} }

// takenLocked returns up to which revision the events of a range were taken.
func (f *Frontier) takenLocked(x *mark) int64 {
	if n := f.segmentLocked(x); n != nil {
		return n.Item.upTo
	}
	return f.mu.covered.upTo(x.span())
}

// settleLocked brings x's completeness up to date after its m or what was taken of it
// moved. before is up to where x is complete if it was not pending.
func (f *Frontier) settleLocked(x *mark, before int64) {
	if x.unfollowed != nil {
		f.skipUnfollowedLocked(x)
	}
	resolved := f.takenLocked(x)
	_, pending := f.mu.pending[x.id]
	switch {
	case resolved >= x.m:
		delete(f.mu.pending, x.id)
		f.setLocked(x, math.MaxInt64)
	case !pending:
		x.complete = before
		f.waitLocked(x)
	case resolved >= x.oldestM:
		x.complete = max(x.complete, x.oldestR)
		f.waitLocked(x)
	}
}

// waitLocked makes a range pending with what it has, and the newest cut its oldest
// unsatisfied one.
func (f *Frontier) waitLocked(x *mark) {
	x.oldestR, x.oldestM = f.mu.horizon.of(x.start, x.end), x.m
	x.patience, x.stalled = patience{}, 0
	f.mu.pending[x.id] = x
	f.setLocked(x, x.complete)
}

// setLocked says up to which revision a range is complete: see tile.
func (f *Frontier) setLocked(x *mark, complete int64) {
	if x.tile.Item.complete != complete {
		f.mu.tiles.set(x.tile, complete)
		f.tellLocked(x)
	}
}

// Taken returns up to which revision the events of all keys of a span were taken.
func (f *Frontier) Taken(s rangepb.Span) int64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.mu.covered.upTo(s)
}

// take takes a chunk of a feed, and puts what it brings into the inbox: its events that are new, which it also
// returns, and the gap before them, if there is one. moved says whether the hub has something else to learn.
func (f *Frontier) take(c *rangepb.FeedChunk, events []mvcc.Event, remote bool) (fresh []mvcc.Event, moved bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.Filter != 0 {
		f.mu.inbox.omit(c)
	}
	if x := f.mu.byID[c.RangeID]; x != nil {
		// This is the usual case: the chunk follows on the one before it of the same
		// range.
		if n := f.segmentLocked(x); n != nil && n.Item.upTo == c.After && n.Item.span.Equal(c.Span) {
			f.mu.inbox.add(events, remote)
			n.Item.upTo = max(c.UpTo, c.After)
			return events, f.coveredLocked(x)
		}
	}
	fresh, skipped := f.mu.covered.take(c, events)
	if skipped {
		f.mu.inbox.missing.widen(c.Span, c.After)
	}
	f.mu.inbox.add(fresh, remote)
	return fresh, f.spanCoveredLocked(c.Span) || skipped
}

// spanCoveredLocked settles the ranges that touch a span of which more was taken.
func (f *Frontier) spanCoveredLocked(s rangepb.Span) (moved bool) {
	for n := f.mu.tiles.holding(s.Start); n != nil; n = f.mu.tiles.holding(n.Item.end) {
		if x := f.mu.byID[n.Item.id]; x != nil && f.coveredLocked(x) {
			moved = true
		}
		if len(n.Item.end) == 0 || !endsAfter(s.End, n.Item.end) {
			break
		}
	}
	return moved
}

// coveredLocked settles a range of which more was taken.
func (f *Frontier) coveredLocked(x *mark) (moved bool) {
	if _, pending := f.mu.pending[x.id]; !pending {
		return false
	}
	complete := x.complete
	f.settleLocked(x, complete)
	_, still := f.mu.pending[x.id]
	return !still || x.complete > complete
}

// Complete returns the largest revision up to which every range of
// [start, end) is complete; end empty means to the end of the keyspace. It is
// 0 before the first cut.
func (f *Frontier) Complete(start, end []byte) int64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.mu.tiles.complete(start, end, f.mu.horizon.of(start, end))
}

// CompleteFor returns the revision up to which a replica with this span is complete, if it has
// resolved a revision. Unlike Complete, it does not count what feeds of other replicas have brought.
func (f *Frontier) CompleteFor(rangeID uint64, span rangepb.Span, resolved int64) int64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if x := f.mu.byID[rangeID]; x != nil && x.span().Equal(span) && resolved >= x.m {
		return max(resolved, f.mu.horizon.of(x.start, x.end))
	}
	return resolved
}

// Revision returns the R of the newest cut, and the compacted revision.
func (f *Frontier) Revision() (revision, compacted int64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.mu.horizon.revision, f.mu.compacted
}

// Lagging returns the ids of the ranges that keep the frontier back, in
// ascending order, for who wants to know why it stays.
func (f *Frontier) Lagging() []uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return slices.Sorted(maps.Keys(f.mu.pending))
}
