package sequencer

import (
	"cmp"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// recentChanges builds the marks of one round of cuts once, for all nodes. It reads the list of
// changes only as far back as some node needs, and is valid until the next change.
type recentChanges struct {
	changes *changes
	// next is the newest change that was not read.
	next *change
	// ledgers are the committed ranges, newest change first, and marks has the m of each.
	ledgers []*ledger
	marks   []*placementpb.Mark
	// described are those of ledgers whose descriptors some node may lack.
	described []*ledger
}

// recent begins a round of cuts.
func (c *changes) recent() recentChanges { return recentChanges{changes: c, next: c.root.next} }

// since returns how many of ledgers have changed after the number.
func (r *recentChanges) since(after uint64) int {
	for ; r.next != &r.changes.root && r.next.number > after; r.next = r.next.next {
		if x := r.next.ledger; x.committed != nil {
			r.ledgers, r.marks = append(r.ledgers, x), append(r.marks, &placementpb.Mark{RangeId: x.id, Revision: x.last})
			if r.next.described > r.changes.told {
				r.described = append(r.described, x)
			}
		}
	}
	return sort.Search(len(r.ledgers), func(i int) bool { return r.ledgers[i].change.number <= after })
}

// fill puts into the cut what changed after the number: marks of the ranges, and committed
// descriptors in the order in which they changed. Cuts share their marks.
func (r *recentChanges) fill(cut *placementpb.Cut, after uint64) {
	if n := r.since(after); n > 0 {
		cut.Marks = r.marks[:n:n]
	}
	if r.changes.urgent <= after {
		return
	}
	for _, gone := range r.changes.removals {
		if gone.number > after {
			cut.Removed = append(cut.Removed, gone.rangeID)
		}
	}
	slices.SortFunc(r.described, func(a, b *ledger) int { return cmp.Compare(a.change.described, b.change.described) })
	for _, x := range r.described {
		if x.change.described > after {
			cut.Descriptors = append(cut.Descriptors, x.committed)
		}
	}
}
