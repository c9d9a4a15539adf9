package placement

import "github.com/hawser-kv/hawser/proto/placementpb"

// witness answers another node's probe (R1). Any voter does, whether or not it is the sequencer.
func (s *Service) witness(probe *placementpb.ToSequencer) {
	if s.cfg.Follows == nil {
		return
	}
	epoch := s.cfg.Follows()
	s.mu.Lock()
	if l := s.mu.links[probe.NodeId]; l != nil && epoch != 0 {
		s.enqueueLocked(l, &placementpb.FromSequencer{ClusterId: s.mu.state.ClusterID, Session: probe.Session,
			Body: &placementpb.FromSequencer_Witness{Witness: &placementpb.Witness{NodeId: s.cfg.NodeID, Epoch: epoch, Probe: probe.Probe}}})
	}
	s.unlockAndDeliver()
}
