package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A standalone proxy has a session like a node, but it is no member and draws a new id at each
// start. So the sequencer must forget it when its stream ends.
//
// Its aborted owners can go with it. A proxy that connects again is told to subscribe before it
// hears anything else, so it commits nothing under an earlier session.

// isProxy reports whether a session may belong to a standalone proxy. Members always offer to
// revoke leases.
func (m *membership) isProxy(n *node) bool {
	return !n.revokes && m.proposed.Members().Get(n.id) == nil && !m.proposed.Members().Removed(n.id)
}

// DropProxies ends the sessions of the proxies that are not connected, so that none of their
// undecided transactions can commit. It forgets each one when nothing proposed awaits an answer
// to it. The driver calls it when a stream ends, and on every tick.
func (s *Sequencer) DropProxies(connected func(nodeID uint64) bool) {
	if s.phase == idle {
		return
	}
	for _, n := range slices.Clone(s.sessions.order) {
		if connected(n.id) || !s.membership.isProxy(n) {
			continue
		}
		if !n.ended {
			s.sessions.end(n, n.session)
			s.sessionOver(n)
		}
		if !s.refersTo(n) {
			s.sessions.forget(n)
		}
	}
}

// refersTo reports whether the sequencer will look a node up again.
func (s *Sequencer) refersTo(n *node) (refers bool) {
	for _, p := range s.proposals.queue {
		refers = refers || slices.ContainsFunc(p.answers, func(e Envelope) bool { return e.NodeID == n.id })
	}
	s.directory.all(func(x *ledger) { refers = refers || x.reg.node == n.id })
	return refers || slices.ContainsFunc(s.held, func(m *placementpb.ToSequencer) bool { return m.NodeId == n.id })
}

func (t *sessions) forget(n *node) {
	delete(t.nodes, n.id)
	t.order = slices.DeleteFunc(t.order, func(other *node) bool { return other == n })
}
