package placement

import "github.com/hawser-kv/hawser/proto/placementpb"

// witnessLocked answers another node's probe (R1). Any voter does, whether or not it is the sequencer.
// epoch is what Config.Follows has returned since the probe arrived.
func (s *Service) witnessLocked(probe *placementpb.ToSequencer, epoch uint64) {
	if l := s.mu.links[probe.NodeId]; l != nil && epoch != 0 {
		s.enqueueLocked(l, &placementpb.FromSequencer{ClusterId: s.mu.state.ClusterID, Session: probe.Session,
			Body: &placementpb.FromSequencer_Witness{Witness: &placementpb.Witness{NodeId: s.cfg.NodeID, Epoch: epoch, Probe: probe.Probe}}})
	}
}
