package sequencer

import (
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Cut makes the next Ready bring every node's cut up to date (R6). Drivers
// call it soon after Ready said that cuts are due; calls coalesce.
func (s *Sequencer) Cut() { s.changes.now, s.proposals.due = true, true }

// flushCuts sends the first cut of each session that has begun, and after Cut
// what changed to every node (R6).
func (s *Sequencer) flushCuts() {
	c := &s.changes
	last := c.last && s.phase == handingOver
	c.last = false
	defer func() { c.appending = nil }()
	if s.phase != serving && !last {
		return
	}
	if c.sent == c.newest {
		c.now = false
		return
	}
	if c.now || s.sessions.unbegun {
		s.sendCuts()
	}
	switch {
	case c.now:
		c.sent, c.now = c.newest, false
	case s.sessions.lagging(c):
		s.out.CutsDue = true
	default:
		c.sent = c.newest
	}
	c.forgetSent()
}

// sendCuts sends the cuts that are due. It visits every node, so a single request must not cause it.
func (s *Sequencer) sendCuts() {
	c := &s.changes
	recent := c.recent()
	s.sessions.unbegun = false
	for _, n := range s.sessions.order {
		switch {
		case n.session == 0 || n.ended:
		case !n.began:
			s.firstCut(n)
			s.out.UrgentCuts = true
		case c.now && n.mayNeedCut(c):
			cut := n.nextCut(recent)
			if cut == nil {
				continue
			}
			cut.WithAppend = c.appending != nil && n.cut >= c.urgent && c.appending.desc.ReplicaOn(n.id) != nil
			s.sendCut(n, cut)
			if n.cut < c.urgent {
				s.out.UrgentCuts = true
			}
			n.cut = c.newest
			n.pace.sent++
		}
	}
}

// sendCut completes a cut that has its ranges, and sends it.
func (s *Sequencer) sendCut(n *node, cut *placementpb.Cut) {
	s.fillCut(n, cut)
	s.speech.tell(n, &placementpb.FromSequencer_Cut{Cut: cut})
	if invariants.Enabled {
		verifyCut(&s.directory, n, cut)
	}
}

// firstCut begins a subscription with the whole state in one message. Then the node is told which active
// ranges need a leader.
func (s *Sequencer) firstCut(n *node) {
	cut := &placementpb.Cut{First: true}
	s.directory.fill(cut)
	s.sendCut(n, cut)
	n.cut, n.began = s.changes.newest, true
	s.control.Presence.Began()
	n.scope.whole, n.scope.examined = n.cut, n.cut
	s.directory.all(func(x *ledger) {
		if x.active && !x.open && s.speech.settled(x.outbox.barrier) && x.committed.ReplicaOn(n.id) != nil {
			s.speech.wake(n, x)
		}
	})
}
