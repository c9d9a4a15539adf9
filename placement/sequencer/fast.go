package sequencer

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxFastRanges bounds the elections that the next sequencer may have to wait for.
const maxFastRanges = 128

// fastRanges are the leaderships on the sequencer's own node that get grants without
// confirmation (R13). A mark counts from its commit until its removal is proposed. The next
// sequencer pays for the marks with a fence.
type fastRanges struct {
	proposals *proposals
	speech    *speech
	directory *directory

	control    interface{ ReconcileSoon() }
	controlled interface{ Sound(id uint64) bool }

	// marks are those of the proposed state, by range id.
	marks map[uint64]fastMark
	// inherited: the proposed state still has the marks of an earlier sequencer.
	inherited bool
	// suspended: nothing is marked, because a voter of the meta group is silent, the voters are about to change, the
	// operator has turned fast ranges off, or the sequencer is handing over.
	suspended bool
	// barrier is the newest proposal of marks.
	barrier uint64
}

type fastMark struct{ term, barrier uint64 }

// covers reports whether the open range may get a grant without confirmation. If it has no
// mark and could have one, one is proposed for its later writes.
func (f *fastRanges) covers(x *ledger) bool {
	if m, ok := f.marks[x.id]; ok && m.term == x.reg.term {
		return f.speech.settled(m.barrier)
	}
	if len(f.marks) < maxFastRanges && f.eligible(x) {
		f.marks[x.id] = fastMark{term: x.reg.term}
		f.propose()
		f.marks[x.id] = fastMark{term: x.reg.term, barrier: f.barrier}
	}
	return false
}

// eligible reports whether the range is led here, and has a quorum without this node.
func (f *fastRanges) eligible(x *ledger) bool {
	v := &f.speech.voters
	return !f.suspended && x.open && x.reg.node == v.self && v.holds(x.desc) && f.controlled.Sound(x.id)
}

// unmark removes the range's mark, if it has one.
func (f *fastRanges) unmark(x *ledger) {
	if _, ok := f.marks[x.id]; ok {
		delete(f.marks, x.id)
		f.propose()
	}
}

// review removes the marks that are no longer justified. The sequencer must be serving, because
// inherited marks go too.
func (f *fastRanges) review() {
	before := len(f.marks)
	maps.DeleteFunc(f.marks, func(id uint64, m fastMark) bool {
		x := f.directory.get(id)
		return x == nil || x.reg.term != m.term || !f.eligible(x)
	})
	if len(f.marks) < before || f.inherited {
		f.propose()
	}
}

// none reports that the committed state has no marks, and that none is proposed.
func (f *fastRanges) none() bool {
	return len(f.marks) == 0 && !f.inherited && f.speech.settled(f.barrier)
}

// propose replaces the marks in the meta state. Consecutive changes share an entry.
func (f *fastRanges) propose() {
	set := &placementpb.FastRanges{NodeId: f.speech.voters.self}
	for _, id := range slices.Sorted(maps.Keys(f.marks)) {
		set.Ranges = append(set.Ranges, &placementpb.RangeTerm{RangeId: id, Term: f.marks[id].term})
	}
	command := &placementpb.MetaCommand_FastRanges{FastRanges: set}
	if last := f.proposals.openCommand(); last.GetFastRanges() != nil {
		last.Command = command
	} else {
		f.proposals.propose(command, func() {
			if f.suspended { // A change of the meta group may have waited for this.
				f.control.ReconcileSoon()
			}
		})
	}
	f.barrier, f.inherited = f.proposals.newest, false
}
