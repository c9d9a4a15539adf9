package placement

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Members returns the members as far as this node has applied the meta log. The result is
// immutable.
func (s *Service) Members() *placementpb.NodeList { return ofState(s, (*meta.State).Members) }

// reconcileLocked shows the sequencer the meta group and takes the step that it asks for.
//
// This is the only place that proposes a change of the meta group, and it runs after
// SetVoters. The sequencer's shortcuts (R1) therefore rest on a configuration that is at most
// one change behind, and the quorums of adjacent configurations intersect.
func (m *Member) reconcileLocked() {
	s := m.s
	if !s.mu.seq.ReconcileDue() {
		return
	}
	step := s.mu.seq.Reconcile(m.group.Progress(), m.group.ChangePending())
	s.mu.seq.SendHeartbeats(s.mu.applied)
	switch {
	case s.mu.departure.phase != staying:
	case step.TransferTo != 0:
		s.cfg.Logger.Info("transferring the sequencer because this member is losing its vote")
		s.mu.departure = departure{phase: seeking, to: step.TransferTo}
	case step.Change != nil:
		if err := m.group.ChangeReplica(step.Change, nil); err != nil {
			s.cfg.Logger.Debug("meta group change not proposed", zap.Error(err))
			return
		}
		s.cfg.Logger.Info("reconfiguring the meta group",
			zap.Stringer("change", step.Change.Kind), zap.Stringer("member", placementpb.NodeID(step.Change.NodeId)))
	}
}
