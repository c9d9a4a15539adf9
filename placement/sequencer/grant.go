package sequencer

import "github.com/hawser-kv/hawser/proto/placementpb"

// grant assigns revisions to the writes of an open range (R1, R4).
func (s *Sequencer) grant(n *node, raw *placementpb.ToSequencer, g *placementpb.GrantRequest) {
	if g.Count == 0 {
		return
	}
	count := int64(g.Count)
	if len(s.held) > 0 {
		// Behind what is held: the grants of a range are answered in the order in
		// which they were asked (R4), also with a refusal. A registration is
		// answered at once; what is held may then be granted above its r0, and its
		// leader makes that Resolve.
		s.awaitBound(n, raw, count)
		return
	}
	x := s.directory.get(g.RangeId)
	if reason := s.judgeGrant(x, n, g); reason != 0 {
		s.speech.refuseGrant(x, n, g, reason)
		return
	}
	// A raise would move R at the next failover, and an unwritten cluster could no longer follow (R14).
	if !s.bound.covers(count) && !s.rejectsAll(g) {
		s.awaitBound(n, raw, count)
		return
	}
	m, grant := s.speech.grantMessage(n, g)
	// A request has the writes of many clients: each stands or falls by itself.
	if s.alarms.noSpace() {
		grant.Refusals = withoutRoom(g)
	} else {
		grant.Refusals = s.leasing.judge(x, g)
	}
	if granted := count - int64(len(grant.Refusals)); granted > 0 {
		first, raise := s.bound.assign(granted)
		grant.First = first
		s.proposals.raise(raise)
		x.mark(s.bound.revision())
		s.changes.touch(x)
	}
	// Refusals need the round, too: a deposed S knows nothing of what its successor
	// has granted since.
	var round uint64
	if g.FollowersBehind {
		s.fast.unmark(x)
	}
	if g.FollowersBehind || len(grant.Refusals) > 0 || !s.fast.covers(x) {
		round = s.speech.confirmation(n, m)
	}
	if round == 0 && n.id == s.speech.voters.self {
		s.changes.cutWithAppend(x)
	}
	s.speech.say(&x.outbox, n, m, round)
}

// judgeGrant says why a whole request is refused, 0 if it is not. x is its range, or nil.
func (s *Sequencer) judgeGrant(x *ledger, n *node, g *placementpb.GrantRequest) placementpb.RefusalReason {
	switch {
	case x == nil:
		return placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_RANGE
	case !x.openFor(n, n.session, g.Term):
		return placementpb.RefusalReason_REFUSAL_REASON_NOT_REGISTERED
	case x.desc.Epoch != g.Epoch:
		return placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH
	case x.frozen():
		return placementpb.RefusalReason_REFUSAL_REASON_BUSY
	case !g.WellFormed():
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case !s.authentication.permitsAll(g):
		return placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
	}
	return 0
}

// awaitBound holds a request until a raise of the bound is applied that covers count more revisions.
func (s *Sequencer) awaitBound(n *node, m *placementpb.ToSequencer, count int64) {
	s.hold(n, m)
	s.proposals.raise(s.bound.exhausted(count))
}

// rejectsAll reports whether none of a request's writes would get a revision.
func (s *Sequencer) rejectsAll(g *placementpb.GrantRequest) bool {
	if s.alarms.noSpace() {
		return len(g.Frees) == 0
	}
	var write uint32 // all before it are rejected
	for i, id := range g.Leases {
		if _, reason := s.leasing.usable(id); reason != 0 && g.LeaseWrites[i] == write {
			write++
		}
	}
	return write == g.Count
}
