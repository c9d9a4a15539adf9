package sequencer

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// changes are the ledgers in the order of their last change, newest first, so
// that a cut costs what changed since the node's last one, however many nodes
// subscribe, and noting a change O(1).
//
// Changes are numbered from 1. Each ledger that was noted is in the list once,
// and the numbers fall along it.
type changes struct {
	newest uint64 // number
	root   change
	// sent: no node's newest cut lacks a change up to this one, unless it is deferred.
	sent uint64
	// urgent is the number of the newest change to anything but R and m.
	urgent uint64
	// now: the next Ready brings every node's cut up to date.
	now bool
	// removals are the ranges that have left the directory and that some node has not heard of.
	removals []removal
}

type removal struct{ rangeID, number uint64 }

// change is the last change of a ledger.
type change struct {
	prev, next *change
	ledger     *ledger
	number     uint64 // of m or descriptor
	described  uint64 // of the descriptor
}

func (c *changes) init() { c.root.prev, c.root.next = &c.root, &c.root }

// touch notes that m of the range changed.
func (c *changes) touch(x *ledger) {
	c.newest++
	x.change.number = c.newest
	c.toFront(&x.change)
}

// describe notes that the committed descriptor of the range changed.
func (c *changes) describe(x *ledger) {
	c.touch(x)
	x.change.described, c.urgent = c.newest, c.newest
}

// remove notes that the range has left the committed directory.
func (c *changes) remove(x *ledger) {
	c.touch(x)
	e := &x.change
	e.prev.next, e.next.prev = e.next, e.prev
	e.prev, e.next = nil, nil
	c.urgent = c.newest
	c.removals = append(c.removals, removal{x.id, e.number})
}

// forgetSent drops the removals that every node has been sent.
func (c *changes) forgetSent() {
	c.removals = slices.DeleteFunc(c.removals, func(r removal) bool { return r.number <= c.sent })
}

// elsewhere notes that something changed that is in every cut.
func (c *changes) elsewhere() {
	c.newest++
	c.urgent = c.newest
}

func (c *changes) toFront(e *change) {
	if e.prev == &c.root {
		return
	}
	if e.prev != nil {
		e.prev.next, e.next.prev = e.next, e.prev
	}
	e.prev, e.next = &c.root, c.root.next
	e.prev.next, e.next.prev = e, e
}

// fill puts into the cut what changed after the number: marks of the ranges, and
// committed descriptors in the order in which they changed.
func (c *changes) fill(cut *placementpb.Cut, after uint64) {
	var described []*ledger
	for e := c.root.next; e != &c.root && e.number > after; e = e.next {
		x := e.ledger
		if x.committed == nil {
			continue
		}
		cut.Marks = append(cut.Marks, &placementpb.Mark{RangeId: x.id, Revision: x.last})
		if e.described > after {
			described = append(described, x)
		}
	}
	for _, r := range c.removals {
		if r.number > after {
			cut.Removed = append(cut.Removed, r.rangeID)
		}
	}
	slices.SortFunc(described, func(a, b *ledger) int { return cmp.Compare(a.change.described, b.change.described) })
	for _, x := range described {
		cut.Descriptors = append(cut.Descriptors, x.committed)
	}
}
