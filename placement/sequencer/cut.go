package sequencer

import (
	"github.com/hawser-kv/hawser/internal/process/invariants"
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
	s.authentication.forget(c.sent)
	s.floors.forget(c.sent)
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
			cut.Revision, cut.Compacted = s.bound.revision(), s.compaction.committed
			s.authentication.fill(cut, n.cut)
			s.version.fill(cut, n.cut, s.control.Upgrade.Step())
			s.alarms.fill(cut, n.cut)
			s.backup.fill(cut, n.cut)
			s.holds.fill(cut, n.cut)
			s.policy.fill(cut, n.cut)
			s.floors.fill(cut, n.cut)
			s.following.fill(cut, n.cut)
			s.membership.fill(cut, n.cut)
			s.speech.cut(n, cut)
			if invariants.Enabled {
				verifyCut(&s.directory, n, cut)
			}
			if n.cut < c.urgent {
				s.out.UrgentCuts = true
			}
			n.cut = c.newest
			n.pace.sent++
		}
	}
}

// firstCut begins a subscription: R, the directory, m of all ranges and
// authentication in one message, with alarms and nodes; then the node is told which active ranges need a leader.
func (s *Sequencer) firstCut(n *node) {
	cut := &placementpb.Cut{First: true, Revision: s.bound.revision(), Compacted: s.compaction.committed}
	s.directory.fill(cut)
	cut.Auth = s.authentication.committed.Snapshot()
	s.version.fill(cut, 0, s.control.Upgrade.Step())
	cut.Alarms = s.alarms.committed.List()
	cut.Backup = s.backup.committed
	s.holds.fill(cut, 0)
	cut.Timeline = s.times.timeline
	cut.Moves = s.moves.all()
	s.policy.fill(cut, 0)
	cut.Floors = append(s.floors.committed.List(), s.floors.former...)
	s.following.fill(cut, 0)
	cut.Nodes = s.membership.committedList()
	s.speech.cut(n, cut)
	n.cut, n.began = s.changes.newest, true
	n.scope.whole, n.scope.examined = n.cut, n.cut
	if invariants.Enabled {
		verifyCut(&s.directory, n, cut)
	}
	s.directory.all(func(x *ledger) {
		if x.committed == nil || !x.active || x.open || !s.speech.settled(x.outbox.barrier) {
			return
		}
		for _, r := range x.committed.Replicas {
			if r.NodeId == n.id {
				s.speech.wake(n, x)
			}
		}
	})
}
