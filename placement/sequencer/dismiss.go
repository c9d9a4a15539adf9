package sequencer

import "slices"

// Dismiss ends the sessions of all nodes after a hand-over, before another sequencer is
// elected. It reports whether it could by now.
//
// A sequencer that has stepped down answers nothing, so a node could not tell a request that
// came too late from one that was decided. Therefore the sequencer (S) first lets out the
// answers to all that it has judged, and then tells each node that nothing else of its
// session has an effect. The node keeps its requests for the next session (R2).
func (s *Sequencer) Dismiss() bool {
	if s.phase != handedOver {
		return false
	}
	// All proposals are applied, so answers wait for rounds only. What S says from now on
	// is a refusal, which may be lost.
	p := &s.speech
	if s.lastRound == 0 && p.holdsBack() {
		s.lastRound = p.rounds.needed()
	}
	if s.lastRound > p.rounds.confirmed {
		return false
	}
	p.flushOutboxes()
	p.flushReplies()
	for _, n := range s.sessions.order {
		if n.began {
			m := p.to(n, nil)
			m.Dismissed = true
			p.emit(n, m)
			s.sessions.end(n, n.session)
			s.sessionOver(n)
		}
	}
	return true
}

// DismissalHeardBy says that these nodes have subscribed anew since Dismiss ended their sessions:
// so they have taken all grants and answers.
func (s *Sequencer) DismissalHeardBy(nodes []uint64) bool {
	return !slices.ContainsFunc(nodes, func(id uint64) bool {
		n := s.sessions.get(id)
		return n != nil && n.ended
	})
}
