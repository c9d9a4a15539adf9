package watch

import (
	"bytes"
	"math"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// A step verifies about so many pairs of a group and a buffered event, and at most so many groups.
const verifiedPairs, verifiedGroups = 16 << 10, 64

// verifyGroups compares groups with a walk over the buffer, before a step dispatches. That covers
// the matcher, the search for a new watcher, trimming, gaps, and the heaps that wake blocked groups.
// If there are many groups, they take turns.
func (d *dispatcher) verifyGroups() {
	n := min(len(d.groups.all), verifiedGroups, verifiedPairs/(d.tails.buffer.n+1))
	for i := range n {
		d.verifyGroup(d.groups.all[(d.view.version*uint64(n)+uint64(i))%uint64(len(d.groups.all))])
	}
}

func (d *dispatcher) verifyGroup(g *group) {
	complete := max(g.complete, d.view.complete(g.start, g.end))
	held := make(map[*event]bool, len(g.waiting))
	for _, e := range g.waiting {
		if e.revision <= complete || held[e] || !g.concerns(e) {
			invariants.Failf("watchers of [%q, %q), complete up to %d, wrongly hold the event of %q at %d (twice: %t)",
				g.start, g.end, complete, e.kv.Key, e.revision, held[e])
		}
		held[e] = true
	}
	for _, e := range g.tail {
		if e.revision > complete || e.revision <= g.floor || held[e] || !g.concerns(e) {
			invariants.Failf("the tail of [%q, %q), from %d up to %d, wrongly has the event of %q at %d (twice: %t)",
				g.start, g.end, g.floor, complete, e.kv.Key, e.revision, held[e])
		}
		held[e] = true
	}
	for events := range d.tails.buffer.between(g.floor+1, math.MaxInt64) {
		for _, e := range events {
			if g.concerns(e) && !held[e] {
				invariants.Failf("watchers of [%q, %q), complete up to %d, lack the buffered event of %q at %d", g.start, g.end, complete, e.kv.Key, e.revision)
			}
		}
	}
}

// verifyForm compares a kept encoding with a new one, unless that would take a read.
func (c *Encoder) verifyForm(e *event, previous bool, kept []byte) {
	if previous && e.previous == nil {
		return
	}
	if want, err := c.marshal(e, previous); err != nil || !bytes.Equal(kept, want) {
		invariants.Failf("the event at %d is kept as %.200x, and encoded as %.200x (error %v)", e.revision, kept, want, err)
	}
}

// verifyPrevious checks that a previous version, which may be nil, is an earlier one of the event's key. mvcc has
// checked the version where it was read.
func (e *event) verifyPrevious(previous *mvccpb.KeyValue) {
	if previous != nil && (previous.ModRevision >= e.revision || !bytes.Equal(previous.Key, e.kv.Key)) {
		invariants.Failf("previous: the event of %q at %d gets the version of %q at %d", e.kv.Key, e.revision, previous.Key, previous.ModRevision)
	}
}

// verifyQueued checks that events are in order, and continue those that the watcher has been given.
func (w *watcher) verifyQueued(events []*event) {
	if first := events[0].revision; first <= max(w.queued, w.pos) || !slices.IsSortedFunc(events, compareEvents) {
		invariants.Failf("queues: watcher %d at %d gets revision %d after %d, or events out of order", w.id, w.pos, first, w.queued)
	}
}
