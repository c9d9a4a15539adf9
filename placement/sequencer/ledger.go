package sequencer

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ledger is what S knows of one range.
//
// The range is *open* for reg iff open is set; then grants flow to it. An
// inactive range is never open, and while a deactivation or split is proposed
// and not applied nothing new can be registered (I7).
type ledger struct {
	id uint64
	// desc with every proposed entry applied; committed is what S may let out
	// (I6), nil for the right half of a split that is only proposed.
	desc      *rangepb.RangeDescriptor
	committed *rangepb.RangeDescriptor
	active    bool
	// activation is the proposal that last made the range active.
	activation uint64
	// ends are those that the range had before splits and merges, in the order of these.
	ends []meta.FormerEnd

	// last is m(X): the last revision assigned to the range. It never falls.
	last int64
	// reg is the highest registration known in this term, open or not.
	reg  registration
	open bool
	// asking is a registration that waits for undecided entries of the range.
	asking *registration
	// opening: the ledger is in registrations.opening.
	opening bool

	// decided entries that the range has not reported, in order.
	decided []decided
	outbox  outbox

	// intent is the open change of replicas, proposed or committed (R12). intentBarrier is the
	// proposal that began it.
	intent        *placementpb.ReplicaIntent
	intentBarrier uint64
	// unansweredPolls counts the replica polls since the last report or wake-up.
	unansweredPolls int
	// merge is the one that the range takes part in, until its entry is applied.
	merge *merge
	// replaces are the lost ranges that the range succeeds, until its recovery is applied (R21).
	replaces []*ledger
	// startPinned overrides desc.AutomaticStart, in the proposed state.
	startPinned bool

	// change is the place among changes (R6).
	change change
}

func newLedger(d *rangepb.RangeDescriptor) *ledger { return &ledger{id: d.RangeId, desc: d} }

// openFor says whether grants flow to the leader of the term on the session.
func (x *ledger) openFor(n *node, session, term uint64) bool {
	return x.open && x.reg.term == term && x.reg.session == session && x.reg.node == n.id
}

// mark notes the last revision assigned to the range.
func (x *ledger) mark(revision int64) {
	if revision < x.last {
		panic(fmt.Sprintf("sequencer: m of r%d would fall from %d to %d", x.id, x.last, revision))
	}
	x.last = revision
}

// forget drops a decided entry whose report is committed.
func (x *ledger) forget(metaIndex uint64) {
	if i := slices.IndexFunc(x.decided, func(d decided) bool { return d.entry.MetaIndex == metaIndex }); i >= 0 {
		x.decided = slices.Delete(x.decided, i, i+1)
	}
}

// splitPending reports whether the range's log may still lack a decided split.
func (x *ledger) splitPending() bool {
	return slices.ContainsFunc(x.decided, func(d decided) bool { return d.entry.GetSplit() != nil && !d.reporting })
}

// forControl returns the controller's copy of the range. Whoever changes what it holds passes it
// to control.Directory.
func (x *ledger) forControl() control.Range {
	return control.Range{Desc: x.desc, Intent: x.intent, Merging: x.merging(), StartPinned: x.startPinned}
}

// registration is who leads a range: (e, T, session) of R3, e being S's own.
type registration struct {
	node, session, term uint64
}

// below says whether o is known to be newer: a higher term, or the same term
// with a newer session. Two nodes never lead in one term.
func (r registration) below(o registration) bool {
	return r.term < o.term || r.term == o.term && (r.node != o.node || r.session < o.session)
}

// decided is an entry for one participant, proposed or committed.
type decided struct {
	entry *placementpb.Decided // MetaIndex is 0 until it is committed
	// reporting: Reported is proposed, or waits in proposals.reports.
	reporting bool
}
