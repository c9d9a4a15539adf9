package watch

import (
	"container/heap"
	"slices"
)

// tails keeps the events of the node in a buffer, and lists those of each group's span in the group: the complete ones
// in its tail, and the others as waiting. It alone changes those lists and the group's floor. Hub.mu guards it, except
// for the buffer's count of encodings, to which senders add.
type tails struct {
	limits *Limits
	view   *view

	buffer buffer
	// references is the length of all groups' lists together.
	references int
	// holding are the groups that may have a tail.
	holding []*group
	// lost is the revision up to which the buffer may lack events of some keys.
	lost int64
}

// mostKeptWaiting bounds the room that a group keeps for events when none wait.
const mostKeptWaiting = 1024

// bytes returns the memory held for watchers: of events, their encodings, and their places in groups.
func (t *tails) bytes() int {
	return t.buffer.bytes + int(t.buffer.forms.bytes.Load()) + eventReference*t.references
}

// begin sets the floor of a new group above all that has come. Its feeds have left the events up to skipped to history.
func (t *tails) begin(g *group, skipped int64) {
	g.oldest = max(skipped, t.lost)
	g.floor = max(g.oldest, t.buffer.base-1, t.buffer.newest)
}

// discard drops the lists of a group that has ended.
func (t *tails) discard(g *group) {
	t.references -= len(g.waiting) + len(g.tail)
	g.waiting, g.tail = nil, nil
}

// hold has an event wait in a group until it is complete.
func (t *tails) hold(g *group, e *event) {
	heap.Push(&g.waiting, e)
	t.references++
}

// advance moves a group's waiting events up to a revision to its tail, and returns them.
func (t *tails) advance(g *group, complete int64) (due []*event) {
	old := len(g.tail)
	for len(g.waiting) > 0 && g.waiting[0].revision <= complete {
		e := heap.Pop(&g.waiting).(*event)
		t.set(g, append(g.tail, e))
	}
	if len(g.waiting) == 0 && cap(g.waiting) > mostKeptWaiting {
		g.waiting = nil
	}
	return g.tail[old:]
}

// set gives a group a tail that is not empty.
func (t *tails) set(g *group, tail []*event) {
	g.tail = tail
	if !g.holding {
		g.holding = true
		t.holding = append(t.holding, g)
	}
}

// trim drops the events below a revision from the buffer and the tails.
func (t *tails) trim(base int64) {
	if base <= t.buffer.base {
		return
	}
	t.buffer.trim(base)
	t.holding = slices.DeleteFunc(t.holding, func(g *group) bool {
		t.cut(g, base-1)
		g.holding = len(g.tail) > 0
		return !g.holding
	})
}

// cut drops a group's complete events up to a revision.
func (t *tails) cut(g *group, upTo int64) {
	n := len(g.tail) - len(after(g.tail, upTo))
	if n == 0 {
		return
	}
	g.floor = max(g.floor, g.tail[n-1].revision)
	t.references -= n
	clear(g.tail[:n])
	g.tail = g.tail[n:]
	if len(g.tail) == 0 {
		g.tail = nil
	}
}

// noteLost keeps later groups from looking in the buffer for events up to a revision.
func (t *tails) noteLost(upTo int64) { t.lost = max(t.lost, upTo) }

// raiseFloor leaves a group's events up to a revision to history for good, whether they are complete or not.
func (t *tails) raiseFloor(g *group, upTo int64) {
	g.oldest = max(g.oldest, upTo)
	g.floor = max(g.floor, upTo)
	t.cut(g, g.floor)
	for len(g.waiting) > 0 && g.waiting[0].revision <= g.floor {
		heap.Pop(&g.waiting)
		t.references--
	}
}

// extend makes a group hold the events after a position too, or at least those that are not complete, if the buffer has
// them and the search is short.
func (t *tails) extend(g *group, pos int64) {
	complete := t.view.completeFor(g)
	oldest := max(g.oldest, t.buffer.base-1)
	if pos >= oldest && t.extendTo(g, pos) {
		return
	}
	t.extendTo(g, max(complete, oldest))
}

// extendTo lowers a group's floor, and reports false if that would search too many events.
func (t *tails) extendTo(g *group, floor int64) bool {
	if floor >= g.floor {
		return true
	}
	if !t.buffer.hasAtMost(t.limits.SearchedEvents, floor+1, g.floor) {
		return false
	}
	var older []*event
	for events := range t.buffer.between(floor+1, g.floor) {
		for _, e := range events {
			switch {
			case !g.concerns(e):
			case e.revision <= t.view.completeFor(g):
				older = append(older, e)
				t.references++
			default:
				t.hold(g, e)
			}
		}
	}
	g.floor = floor
	if len(older) > 0 {
		t.set(g, append(older, g.tail...))
	}
	t.view.block(g)
	return true
}
