package sequencer

import (
	"bytes"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// askSplit judges a request to split the range that holds the key (R11).
// The split goes through the outbox of the range, so the range must be open:
// a sleeping one is made active and woken, and the request waits.
func (s *Sequencer) askSplit(n *node, q *placementpb.SplitRequest) {
	r := &splitRequest{node: n, session: n.session, id: q.Id, key: q.Key}
	r.automatic = q.Automatic
	if !q.Automatic && !s.authentication.permits(q.Permit) {
		s.speech.refuseSplit(r, placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT, 0)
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
	s.splitting.add(x, r)
	s.maybeOpen(x)
}

// split decides a split of an open range: from now on the range has the new
// epoch, so that no grant and no transaction of the old one is accepted, and
// the leader learns of the new one with the decided entry.
func (s *Sequencer) split(x *ledger, r *splitRequest) {
	if !r.node.in(r.session) {
		return // who asked is gone
	}
	switch y := s.directory.lookup(r.key); {
	case bytes.Equal(y.desc.Start, r.key):
		s.boundaryExists(y, r)
		return
	case y != x:
		// Split meanwhile, elsewhere: who asks again comes to y.
		s.speech.refuseSplit(r, placementpb.RefusalReason_REFUSAL_REASON_BUSY, s.directory.barrier)
		return
	}
	if x.splitPending() || x.intent != nil || x.merging() || s.deferrals.cover(x) {
		s.speech.refuseSplit(r, placementpb.RefusalReason_REFUSAL_REASON_BUSY, s.directory.barrier)
		return
	}
	y := s.directory.split(x, r.key)
	y.desc.AutomaticStart = r.automatic
	s.control.Directory.Split(x.forControl(), y.forControl())
	left, right := x.desc, y.desc
	entry := &placementpb.Decided{
		RangeId: x.id, Revision: x.last,
		Entry: &placementpb.Decided_Split{Split: &placementpb.DecidedSplit{Key: r.key, Left: left, Right: right}},
	}
	x.decided = append(x.decided, decided{entry: entry})
	barrier := s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Split{
		Split: &placementpb.Split{Left: left, Right: right, Revision: x.last}}},
		proposal{ledgers: []*ledger{x, y}, decided: []*placementpb.Decided{entry}, node: r.node, session: r.session, request: r.id})
	x.outbox.barrier, y.outbox.barrier = barrier, barrier
	s.directory.barrier = barrier

	s.speech.decided(x, s.sessions.get(x.reg.node), entry)
}

// boundaryExists refuses a split at the start of x. If an operator asks for a boundary that the
// planner chose, it is pinned first, and the answer waits for that entry.
func (s *Sequencer) boundaryExists(x *ledger, r *splitRequest) {
	if !r.automatic && x.desc.AutomaticStart && !x.startPinned {
		x.startPinned = true
		s.control.Directory.Put(x.forControl())
		s.directory.barrier = s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_PinBoundary{
			PinBoundary: &placementpb.PinBoundary{RangeId: x.id}}}, proposal{})
		// x is in the directory, so a merge that would absorb it is not proposed yet.
		if m := x.merge; m != nil && m.right == x && !s.control.Directory.MergeRequested(m.left.id, x.id) {
			s.thaw(m)
		}
	}
	s.speech.refuseSplit(r, placementpb.RefusalReason_REFUSAL_REASON_BOUNDARY_EXISTS, s.directory.barrier)
}
