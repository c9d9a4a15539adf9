package sequencer

import "github.com/hawser-kv/hawser/proto/placementpb"

// SendHeartbeats sends the members their heartbeats, if these are due. The driver calls it right
// after Reconcile, with the applied index of the meta group.
func (s *Sequencer) SendHeartbeats(metaIndex uint64) {
	s.control.Presence.Heartbeats(metaIndex, func(nodeID uint64, h *placementpb.Heartbeat) {
		if n := s.sessions.get(nodeID); n != nil && n.began {
			m := s.speech.to(n)
			m.Body = &placementpb.FromSequencer_Heartbeat{Heartbeat: h}
			s.speech.emit(n, m)
		}
	})
}

// Disconnected says that a node's stream has ended.
func (s *Sequencer) Disconnected(nodeID uint64) { s.control.Presence.Disconnected(nodeID) }

// heard notes a sign of life, unless it is a standalone proxy's.
func (s *Sequencer) heard(n *node) {
	if !s.isProxy(n) {
		s.control.Presence.Heard(n.id)
	}
}
