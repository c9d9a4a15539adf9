package watch

import (
	"cmp"
	"container/heap"
	"math"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// group is the watchers of one span, and the events of the span above a floor.
type group struct {
	start, end []byte // end empty: to the end of the keyspace
	at         int    // in hub.groups
	members    int
	// idle are the watchers that have had the whole tail.
	idle alike
	// parked are watchers that need history and wait for the frontier: there is no
	// history for them before it moves. pos+1 of each is above what was complete.
	parked alike
	// floor is the revision above which the group has all events that have come. It cannot fall below oldest,
	// up to which the buffer may lack some.
	floor, oldest int64
	// tail has those that are complete, in order, and waiting the others. holding: the group is in Hub.holding.
	tail    []*event
	waiting background.Heap[*event]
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

// mostKeptWaiting bounds the room that a group keeps for events when none wait.
const mostKeptWaiting = 1024

// groupOf returns the group of a span, and makes it if there is none.
func (h *Hub) groupOf(start, end []byte) *group {
	if g, ok := h.match.get(start, end); ok {
		return g
	}
	g := &group{start: start, end: end, at: len(h.groups)}
	h.groups = append(h.groups, g)
	h.match.add(start, end, g)
	g.oldest = max(h.follow(g.span()), h.lost)
	g.floor = max(g.oldest, h.buffer.base-1, h.buffer.newest)
	return g
}

func (g *group) span() rangepb.Span { return rangepb.Span{Start: g.start, End: g.end} }

// concerns says whether an event is of a key of the group's span.
func (g *group) concerns(e *event) bool {
	if !e.span {
		return g.span().Contains(e.kv.Key)
	}
	return g.span().Overlaps(rangepb.Span{Start: e.kv.Key, End: e.spanEnd})
}

// join puts a new or suspended watcher into the group of its span.
func (h *Hub) join(w *watcher) {
	h.previous.count(w, 1) // before a new group asks for its feeds
	w.group = h.groupOf(w.start, w.end)
	w.group.members++
	h.extend(w.group, w.pos)
}

// leave takes a watcher out of its group, and the group away with its last.
func (h *Hub) leave(w *watcher) {
	h.previous.count(w, -1)
	g := w.group
	switch {
	case w.idle:
		w.idle, g.idle = false, g.idle.without(w)
	case w.parked:
		w.parked, g.parked = false, g.parked.without(w)
		h.letGo(w)
	}
	w.group = nil
	if g.members--; g.members > 0 {
		return
	}
	g.unblock()
	h.references -= len(g.waiting) + len(g.tail)
	g.waiting, g.tail = nil, nil
	h.match.remove(g.start, g.end)
	end := len(h.groups) - 1
	h.groups[g.at] = h.groups[end]
	h.groups[g.at].at = g.at
	h.groups[end] = nil
	h.groups = h.groups[:end]
}

// complete is up to where the span of a group is complete, as of the last step. It never falls,
// although the view's does when a range is merged with one that lags.
func (h *Hub) complete(g *group) int64 {
	if v := h.view.version + 1; g.completeVersion != v {
		g.complete, g.completeVersion = max(g.complete, h.view.complete(g.start, g.end)), v
	}
	return g.complete
}

// give hands a group an event of its span that was applied just now.
func (h *Hub) give(g *group, e *event) {
	if e.revision > g.floor {
		heap.Push(&g.waiting, e)
		h.references++
		h.visit(g)
	}
}

// visit has the step look at a group.
func (h *Hub) visit(g *group) {
	if !g.visiting {
		g.visiting = true
		h.visits = append(h.visits, g)
	}
}

// dispatch moves what is complete to a group's tail, rouses the idle watchers that want some of it, and has the group
// wait for the rest.
func (h *Hub) dispatch(g *group) {
	complete, old := h.complete(g), len(g.tail)
	puts, deletes := false, false
	for len(g.waiting) > 0 && g.waiting[0].revision <= complete {
		e := heap.Pop(&g.waiting).(*event)
		puts, deletes = puts || !e.delete, deletes || e.delete
		h.setTail(g, append(g.tail, e))
	}
	if due := g.tail[old:]; len(due) > 0 {
		h.rouse(g, due[0].revision-1, func(w *watcher) bool {
			if first := due[0]; w.wantsKind(first.delete) && w.lacks(first) {
				w.hole = first.revision // It does not wait for its sender, because a compaction may follow.
			}
			return (puts && !w.noPut || deletes && !w.noDelete) && w.pos < due[len(due)-1].revision
		})
	}
	if len(g.waiting) == 0 && cap(g.waiting) > mostKeptWaiting {
		g.waiting = nil
	}
	if g.blocked == nil || g.threshold <= complete {
		h.unpark(g)
	}
	h.block(g)
}

// unpark has the watchers of a group that wait for it ask for history again.
func (h *Hub) unpark(g *group) {
	for _, w := range g.parked {
		w.parked = false
		h.letGo(w)
		h.tasks = append(h.tasks, w)
	}
	clear(g.parked)
	g.parked = g.parked[:0]
}

// park has a watcher that needs history wait until its group is complete further.
func (h *Hub) park(w *watcher) {
	w.parked = true
	w.group.parked = w.group.parked.with(w)
	h.block(w.group)
}

// letGo says that a watcher is parked no longer.
func (h *Hub) letGo(w *watcher) {
	if w.heldBack {
		w.heldBack = false
		h.heldBack--
	}
}

// block has a group wait for what keeps its next event, or its parked watchers, back.
func (h *Hub) block(g *group) {
	threshold := int64(math.MaxInt64)
	if len(g.waiting) > 0 {
		threshold = g.waiting[0].revision
	}
	if len(g.parked) > 0 {
		threshold = min(threshold, h.complete(g)+1)
	}
	g.unblock()
	if threshold == math.MaxInt64 {
		return
	}
	g.threshold = threshold
	switch {
	case h.view.horizon.revision < threshold:
		g.blocked = &h.view.ahead
	case h.view.horizon.of(g.start, g.end) < threshold:
		g.blocked = &h.view.unscoped
	default:
		g.blocked = &leastOf(h.view.tiles.tiles.Root(), g.start, g.end).Item.blocked
	}
	heap.Push(g.blocked, g)
}

func (g *group) unblock() {
	if g.blocked != nil {
		heap.Remove(g.blocked, g.blockedAt)
		g.blocked = nil
	}
}

// blockedGroups are groups that wait for the same, a heap by their thresholds.
type blockedGroups struct{ background.Heap[*group] }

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
