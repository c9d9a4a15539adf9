package sequencer

import "slices"

// Dismissal ends the sessions of all nodes after one hand-over, before another sequencer is
// elected.
//
// A sequencer that has stepped down answers nothing, so a node could not tell a request that
// came too late from one that was decided. Therefore the sequencer (S) first lets out the
// answers to all that it has judged, and then tells each node that nothing else of its
// session has an effect. The node keeps its requests for the next session (R2).
type Dismissal struct {
	s *Sequencer
	// lastRound is the round that the last answers wait for, 0 for none.
	lastRound uint64
}

// NewDismissal returns the dismissal for the hand-over that s has begun.
func NewDismissal(s *Sequencer) *Dismissal { return &Dismissal{s: s} }

// Send ends the sessions if it can by now, and says whether it has.
func (d *Dismissal) Send() bool {
	s := d.s
	if s.phase != handedOver {
		return false
	}
	// All proposals are applied, so answers wait for rounds only. What S says from now on
	// is a refusal, which may be lost.
	p := &s.speech
	if d.lastRound == 0 && p.holdsBack() {
		d.lastRound = p.rounds.needed()
	}
	if d.lastRound > p.rounds.confirmed {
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

// HeardBy says that these nodes have subscribed anew since Send ended their sessions:
// so they have taken all grants and answers.
func (d *Dismissal) HeardBy(nodes []uint64) bool {
	return !slices.ContainsFunc(nodes, func(id uint64) bool {
		n := d.s.sessions.get(id)
		return n != nil && n.ended
	})
}
