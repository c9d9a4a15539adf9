package sequencer

import (
	"bytes"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// splits divides ranges (R11).
type splits struct {
	proposals *proposals
	speech    *speech
	changes   *changes
	directory *directory
	sessions  *sessions
	leaders   *rangeLeaders

	controlled interface {
		Put(control.Range)
		Split(left, right control.Range)
		SplitRequested(id uint64) bool
		MergeRequested(leftID, rightID uint64) bool
	}
	authentication interface{ permits(permit uint64) bool }
	deferrals      interface{ cover(*ledger) bool }
	merges         interface{ thaw(*merge) }
	registrations  interface {
		Leader(id uint64) uint64
		maybeOpen(*ledger)
	}

	// splitTicks is Config.SplitTicks.
	splitTicks int

	waiting splitting
}

// OrderSplit implements control.Ranges.
func (s *splits) OrderSplit(order *placementpb.SplitOrder, nodes []uint64) bool {
	var n *node
	for _, nodeID := range nodes {
		if holder := s.sessions.get(nodeID); holder != nil && (n == nil || nodeID == s.registrations.Leader(order.RangeId)) {
			n = holder
		}
	}
	if n == nil {
		return false
	}
	order.Epoch = s.directory.get(order.RangeId).desc.Epoch
	s.speech.reply(n, s.speech.to(n, &placementpb.FromSequencer_SplitOrder{SplitOrder: order}), 0, s.directory.barrier)
	return true
}

// tick refuses the requests that have waited too long for a leader.
func (s *splits) tick() { s.refuseAsBusy(s.waiting.tick(s.splitTicks)...) }

// waitFor reports whether some request waits for the range to open.
func (s *splits) waitFor(x *ledger) bool { return len(s.waiting[x.id]) > 0 }

// opened decides the requests that have waited for the range to open.
func (s *splits) opened(x *ledger) {
	for _, r := range s.waiting.take(x.id) {
		s.split(x, r)
	}
}

// mergedAway refuses the requests that wait for a range which will never open again.
func (s *splits) mergedAway(x *ledger) { s.refuseAsBusy(s.waiting.take(x.id)...) }

// refuseAsBusy tells the nodes to ask again, once they can know the proposed directory.
func (s *splits) refuseAsBusy(requests ...*splitRequest) {
	for _, r := range requests {
		s.speech.refuseSplit(r.asker, placementpb.RefusalReason_REFUSAL_REASON_BUSY, s.directory.barrier)
	}
}

// asked judges a request to split the range that holds the key (R11).
// The split goes through the outbox of the range, so the range must be open:
// a sleeping one is made active and woken, and the request waits.
func (s *splits) asked(n *node, q *placementpb.SplitRequest) {
	r := &splitRequest{asker: askerOf(n, q.Id), key: q.Key, automatic: q.Automatic}
	if !q.Automatic && !s.authentication.permits(q.Permit) {
		s.speech.refuseSplit(r.asker, placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT, 0)
		return
	}
	x := s.directory.lookup(q.Key)
	if bytes.Equal(x.desc.Start, q.Key) {
		s.boundaryExists(x, r)
		return
	}
	if x.open {
		s.split(x, r)
		return
	}
	s.waiting.add(x.id, r)
	s.registrations.maybeOpen(x)
}

// split decides a split of an open range: from now on the range has the new
// epoch, so that no grant and no transaction of the old one is accepted, and
// the leader learns of the new one with the decided entry.
func (s *splits) split(x *ledger, r *splitRequest) {
	if !r.waits() {
		return // who asked is gone
	}
	holder := s.directory.lookup(r.key) // If it is not x, that was split meanwhile, and who asks again comes to it.
	if bytes.Equal(holder.desc.Start, r.key) {
		s.boundaryExists(holder, r)
		return
	}
	if holder != x || x.splitPending() || x.intent != nil || x.desc.IsJoint() || x.merging() || s.deferrals.cover(x) {
		s.refuseAsBusy(r)
		return
	}
	y := s.directory.split(x, r.key)
	y.desc.AutomaticStart = r.automatic && !s.controlled.SplitRequested(x.id)
	s.controlled.Split(x.forControl(), y.forControl())
	left, right := x.desc, y.desc
	cmd := &placementpb.Split{Left: left, Right: right, Revision: x.last}
	s.directory.barrier = s.proposals.propose(&placementpb.MetaCommand_Split{Split: cmd}, func() {
		x.committed, y.committed = left, right
		s.changes.describe(x)
		s.changes.describe(y)
		s.speech.emit(r.node, s.speech.toSession(r.session, &placementpb.FromSequencer_Split{Split: &placementpb.SplitResult{Id: r.id, Left: left, Right: right}}))
	})
	s.leaders.decide(x, cmd.Decided())
	y.outbox.barrier = s.directory.barrier
}

// boundaryExists refuses a split at the start of x. If an operator asks for a boundary that the
// planner chose, it is pinned first, and the answer waits for that entry.
func (s *splits) boundaryExists(x *ledger, r *splitRequest) {
	if !r.automatic && x.desc.AutomaticStart && !x.startPinned {
		x.startPinned = true
		s.controlled.Put(x.forControl())
		s.directory.barrier = s.proposals.propose(&placementpb.MetaCommand_PinBoundary{PinBoundary: &placementpb.PinBoundary{RangeId: x.id}})
		// x is in the directory, so a merge that would absorb it is not proposed yet.
		if m := x.merge; m != nil && m.right == x && !s.controlled.MergeRequested(m.left.id, x.id) {
			s.merges.thaw(m)
		}
	}
	s.speech.refuseSplit(r.asker, placementpb.RefusalReason_REFUSAL_REASON_BOUNDARY_EXISTS, s.directory.barrier)
}
