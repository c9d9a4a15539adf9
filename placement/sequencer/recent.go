package sequencer

import (
	"cmp"
	"container/list"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// recentChanges builds the marks of one round of cuts once, for all nodes. It reads the list of
// changes only as far back as some node needs, and is valid until the next change.
type recentChanges struct {
	changes *changes
	// next is the newest change that was not read, or nil.
	next *list.Element
	// read are the committed ranges, newest change first. marks has the m of the first ones.
	read  []recentChange
	marks []*placementpb.Mark
	// described are the ranges among them whose descriptors some node may lack.
	described []*ledger
	// spare is memory for the next marks.
	spare []placementpb.Mark
}

const marksAtOnce = 64

// recentChange has what a scope is compared with, so that few comparisons touch the ledger.
type recentChange struct {
	number, rangeID uint64
	// holders has the nodeBit of each replica.
	holders uint64
	ledger  *ledger
	// mark is nil until a cut needs it.
	mark *placementpb.Mark
}

func nodeBit(nodeID uint64) uint64 { return 1 << (nodeID % 64) }

// recent begins a round of cuts, and ends the previous one.
func (c *changes) recent() *recentChanges {
	r := &c.round
	clear(r.read)
	*r = recentChanges{changes: c, next: c.order.Front(), read: r.read[:0], spare: r.spare}
	return r
}

// since returns the ranges that have changed after the number.
func (r *recentChanges) since(after uint64) []recentChange {
	for ; r.next != nil && r.next.Value.(*ledger).change.number > after; r.next = r.next.Next() {
		if x := r.next.Value.(*ledger); x.committed != nil {
			r.read = append(r.read, recentChange{number: x.change.number, rangeID: x.id, holders: x.change.holders(x.committed), ledger: x})
			if x.change.described > r.changes.told {
				r.described = append(r.described, x)
			}
		}
	}
	if n := len(r.read); n == 0 || r.read[n-1].number > after {
		return r.read
	}
	return r.read[:sort.Search(len(r.read), func(i int) bool { return r.read[i].number <= after })]
}

// holders returns the nodeBit of each replica of the committed descriptor, which is immutable.
func (e *change) holders(d *rangepb.RangeDescriptor) uint64 {
	if d != e.bitsOf {
		e.bitsOf, e.bits = d, 0
		for _, replica := range d.Replicas {
			e.bits |= nodeBit(replica.NodeId)
		}
	}
	return e.bits
}

func (r *recentChanges) mark(e *recentChange) *placementpb.Mark {
	if e.mark == nil {
		if len(r.spare) == 0 {
			r.spare = make([]placementpb.Mark, marksAtOnce)
		}
		e.mark, r.spare = &r.spare[0], r.spare[1:]
		e.mark.RangeId, e.mark.Revision = e.rangeID, e.ledger.last
	}
	return e.mark
}

// fill puts into the cut what changed after the number: marks of the ranges, and committed
// descriptors in the order in which they changed. Cuts share their marks.
func (r *recentChanges) fill(cut *placementpb.Cut, after uint64) {
	if n := len(r.since(after)); n > 0 {
		for i := len(r.marks); i < n; i++ {
			r.marks = append(r.marks, r.mark(&r.read[i]))
		}
		cut.Marks = r.marks[:n:n]
	}
	if r.changes.urgent <= after {
		return
	}
	cut.Removed = r.changes.removals.after(after)
	slices.SortFunc(r.described, func(a, b *ledger) int { return cmp.Compare(a.change.described, b.change.described) })
	for _, x := range r.described {
		if x.change.described > after {
			cut.Descriptors = append(cut.Descriptors, x.committed)
		}
	}
}
