package watch

import (
	"cmp"
	"container/heap"
	"math"

	"github.com/hawser-kv/hawser/internal/minheap"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// group is the watchers of one span, and the events of the span above a floor. Hub.mu guards it.
type group struct {
	start, end []byte // end empty: to the end of the keyspace
	at         int    // in groupSet.all
	members    int
	// version is that of the SpanDemand when the group was made.
	version uint64
	// idle are the watchers that have had the whole tail.
	idle alike
	// parked are watchers that need history and wait for the frontier: there is no
	// history for them before it moves. pos+1 of each is above what was complete.
	parked alike
	// floor is the revision above which the group has all events that have come. It cannot fall below oldest,
	// up to which the buffer may lack some.
	floor, oldest int64
	// tail has those that are complete, in order, and waiting the others. holding: the group is in tails.holding.
	tail    []*event
	waiting minheap.Heap[*event]
	holding bool
	// The group waits in blocked, at blockedAt, until what that is of has reached the
	// revision threshold; blocked is nil if it waits for nothing.
	blocked   *blockedGroups
	blockedAt int
	threshold int64
	visiting  bool
	// complete is the highest of the views up to this version.
	complete        int64
	completeVersion uint64
}

func (g *group) span() rangepb.Span { return rangepb.Span{Start: g.start, End: g.end} }

// concerns says whether an event is of a key of the group's span.
func (g *group) concerns(e *event) bool {
	if !e.span {
		return g.span().Contains(e.kv.Key)
	}
	return g.span().Overlaps(rangepb.Span{Start: e.kv.Key, End: e.spanEnd})
}

// rouse settles those idle watchers again that have something to get. The span has had nothing for them up to the
// revision quiet.
func (g *group) rouse(quiet int64, concerned func(*watcher) bool) {
	idle := g.idle
	g.idle = idle[:0]
	for i, w := range idle {
		idle[i] = nil
		if !concerned(w) {
			g.idle = g.idle.with(w)
			continue
		}
		w.pos = max(w.pos, quiet)
		w.settle()
	}
}

func (g *group) unblock() {
	if g.blocked != nil {
		heap.Remove(g.blocked, g.blockedAt)
		g.blocked = nil
	}
}

// blockedGroups are groups that wait for the same, a heap by their thresholds.
type blockedGroups struct{ minheap.Heap[*group] }

// release calls fn for every group that waits for no more than revision.
func (b *blockedGroups) release(revision int64, fn func(*group)) {
	for b.Len() > 0 && b.Heap[0].threshold <= revision {
		g := b.Heap[0]
		g.unblock()
		fn(g)
	}
}

func (b *blockedGroups) releaseAll(fn func(*group)) { b.release(math.MaxInt64, fn) }

// Before orders blockedGroups.
func (g *group) Before(other *group) bool { return g.threshold < other.threshold }

// Placed notes the group's index in its blockedGroups.
func (g *group) Placed(index int) { g.blockedAt = index }

// compareEvents orders events by revision, and by their place in it.
func compareEvents(a, b *event) int {
	return cmp.Or(cmp.Compare(a.revision, b.revision), cmp.Compare(a.sub, b.sub))
}

// Before puts the events that wait in a group in that order.
func (e *event) Before(other *event) bool { return compareEvents(e, other) < 0 }

// Placed does nothing, because an event may wait in many groups.
func (*event) Placed(int) {}
