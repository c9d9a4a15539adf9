package sequencer

import (
	"bytes"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// splits divides ranges (R11).
type splits struct {
	*core
	waiting splitting
}

// OrderSplit implements control.Ranges.
func (s *splits) OrderSplit(id uint64, nodes []uint64, byLoad bool, parts int) bool {
	var n *node
	for _, nodeID := range nodes {
		if holder := s.sessions.get(nodeID); holder != nil && (n == nil || nodeID == s.registrations.Leader(id)) {
			n = holder
		}
	}
	if n == nil {
		return false
	}
	order := &placementpb.SplitOrder{RangeId: id, Epoch: s.directory.get(id).desc.Epoch, ByLoad: byLoad, Parts: uint32(parts)}
	s.speech.reply(n, s.speech.to(n, &placementpb.FromSequencer_SplitOrder{SplitOrder: order}), 0, s.directory.barrier)
	return true
}

// tick refuses the requests that have waited too long for a leader.
func (s *splits) tick() { s.refuseAsBusy(s.waiting.tick(s.cfg.SplitTicks)...) }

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
	if holder != x || x.splitPending() || x.intent != nil || x.merging() || s.deferrals.cover(x) {
		s.refuseAsBusy(r)
		return
	}
	y := s.directory.split(x, r.key)
	y.desc.AutomaticStart = r.automatic
	s.control.Directory.Split(x.forControl(), y.forControl())
	left, right := x.desc, y.desc
	cmd := &placementpb.Split{Left: left, Right: right, Revision: x.last}
	s.directory.barrier = s.proposals.propose(&placementpb.MetaCommand_Split{Split: cmd}, func() {
		x.committed, y.committed = left, right
		s.changes.describe(x)
		s.changes.describe(y)
		s.speech.emit(r.node, s.speech.toSession(r.session, &placementpb.FromSequencer_Split{Split: &placementpb.SplitResult{Id: r.id, Left: left, Right: right}}))
	})
	s.decide(x, cmd.Decided())
	y.outbox.barrier = s.directory.barrier
}

// boundaryExists refuses a split at the start of x. If an operator asks for a boundary that the
// planner chose, it is pinned first, and the answer waits for that entry.
func (s *splits) boundaryExists(x *ledger, r *splitRequest) {
	if !r.automatic && x.desc.AutomaticStart && !x.startPinned {
		x.startPinned = true
		s.control.Directory.Put(x.forControl())
		s.directory.barrier = s.proposals.propose(&placementpb.MetaCommand_PinBoundary{PinBoundary: &placementpb.PinBoundary{RangeId: x.id}})
		// x is in the directory, so a merge that would absorb it is not proposed yet.
		if m := x.merge; m != nil && m.right == x && !s.control.Directory.MergeRequested(m.left.id, x.id) {
			s.merges.thaw(m)
		}
	}
	s.speech.refuseSplit(r.asker, placementpb.RefusalReason_REFUSAL_REASON_BOUNDARY_EXISTS, s.directory.barrier)
}
