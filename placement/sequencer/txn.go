package sequencer

import (
	"cmp"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// commit decides a transaction over ranges (R7).
func (s *Sequencer) commit(n *node, raw *placementpb.ToSequencer, t *placementpb.TxnCommit) {
	id := owner(t.Owner)
	if _, ok := s.owners[id]; ok && id.of(n) {
		return // proposed already; nothing is ever proposed twice (R0)
	}
	if reason, barrier := s.judgeCommit(n, t); reason != 0 {
		s.refuseCommit(n, t, reason, barrier)
		return
	}
	var first, revision int64
	if count := t.Revisions(); count > 0 {
		if len(s.held) > 0 || !s.bound.covers(count) {
			s.awaitBound(n, raw, count)
			return
		}
		var raise int64
		first, raise = s.bound.assign(count)
		revision = first + count - 1
		s.proposals.raise(raise)
	}
	p := s.proposals.entryFor(t, &s.directory)
	if p != nil {
		p.share(revision)
	} else {
		s.proposals.propose(&placementpb.MetaCommand_Transaction{Transaction: &placementpb.Transaction{Owner: t.Owner, Revision: revision, Revokes: t.Revokes}})
		p = s.proposals.open()
	}
	answer := s.speech.to(n, &placementpb.FromSequencer_Txn{Txn: &placementpb.TxnResult{Owner: t.Owner, Revision: cmp.Or(revision, s.bound.revision())}})
	p.answers = append(p.answers, Envelope{n.id, answer})
	// An abort of the owner now waits for the decision.
	s.owners[id] = struct{}{}
	barrier := s.proposals.newest
	p.then = append(p.then, func() {
		delete(s.owners, id)
		s.leasing.revoked(t.Revokes, barrier)
	})
	for _, part := range t.Participants {
		x := s.directory.get(part.RangeId)
		x.outbox.barrier = barrier
		if !part.Writes() {
			s.leaders.unlatch(x, t.Owner)
			continue
		}
		if invariants.Enabled {
			p.separate = append(p.separate, separatePartOf(part, t.Owner, first, x.last))
		}
		entry, isNew := p.write(part, t.Owner, first)
		x.mark(entry.Revision)
		s.changes.touch(x)
		if isNew {
			x.decided = append(x.decided, decided{entry: entry})
			s.leaders.send(x, &placementpb.FromSequencer_Decided{Decided: entry})
		}
	}
	s.leasing.decided(t, barrier)
}

// judgeCommit says why a node's transaction is refused, 0 if it is not, and the barrier on which that rests.
func (s *Sequencer) judgeCommit(n *node, t *placementpb.TxnCommit) (reason placementpb.RefusalReason, barrier uint64) {
	// A node commits only its own owners: then the end of a session is the end of
	// its owners, and an abort need not be remembered longer.
	if _, aborted := n.aborted[owner(t.Owner)]; aborted || !owner(t.Owner).of(n) {
		return placementpb.RefusalReason_REFUSAL_REASON_ABORTED, 0
	}
	if !s.authentication.permits(t.Permit) {
		return placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT, 0
	}
	if reason := s.directory.checkCommit(t); reason != 0 {
		return reason, 0
	}
	if s.alarms.noSpace() && !t.Frees {
		return placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE, 0
	}
	return s.leasing.judgeCommit(t)
}

// refuseCommit refuses a transaction and lets go its latches. The refusal rests on the barrier.
func (s *Sequencer) refuseCommit(n *node, t *placementpb.TxnCommit, reason placementpb.RefusalReason, barrier uint64) {
	for _, part := range t.Participants {
		if x := s.directory.get(part.RangeId); x != nil && x.open && x.reg.term == part.Term && x.reg.session == part.Session {
			s.leaders.unlatch(x, t.Owner)
		}
	}
	s.speech.refuse(n, &placementpb.FromSequencer_Txn{Txn: &placementpb.TxnResult{Owner: t.Owner, Refused: true, Reason: reason}}, barrier)
}

// checkCommit says why a transaction cannot be decided, 0 if it can. Then every
// leader that gave a latch holds it (I8): it is open under the registration
// that gave it.
func (d *directory) checkCommit(t *placementpb.TxnCommit) placementpb.RefusalReason {
	seen := make(map[uint64]bool, len(t.Participants))
	for _, p := range t.Participants {
		x := d.get(p.RangeId)
		switch {
		case x == nil:
			return placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_RANGE
		case x.desc.Epoch != p.Epoch:
			return placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH
		case !x.open || x.reg.term != p.Term || x.reg.session != p.Session:
			return placementpb.RefusalReason_REFUSAL_REASON_NOT_REGISTERED
		case x.frozen():
			return placementpb.RefusalReason_REFUSAL_REASON_BUSY
		case seen[p.RangeId]:
			return placementpb.RefusalReason_REFUSAL_REASON_INVALID
		}
		seen[p.RangeId] = true
	}
	if !t.Writes() && len(t.Revokes) == 0 || t.Revisions() < 0 {
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	}
	return 0
}

// abort makes sure that the owner is never committed, unless it is proposed
// already, and answers the leader that asked with Unlatch. If the owner was
// proposed, the leader's outbox brings it the decision before this Unlatch: a
// writer's latch is then over, a reader's ends with it (R7).
func (s *Sequencer) abort(n *node, a *placementpb.TxnAbort) {
	id := owner(a.Owner)
	if _, proposed := s.owners[id]; !proposed {
		if a.RangeId != 0 && s.leasing.spares(id) {
			return
		}
		if n := s.sessions.forbid(id); n != nil {
			s.endSession(n, id.session)
		}
	}
	if a.RangeId == 0 {
		return
	}
	if x := s.directory.get(a.RangeId); x != nil && x.open && x.reg.node == n.id && x.reg.session == n.session {
		s.leaders.unlatch(x, a.Owner)
	}
}
