package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file connects the controller, which decides on members, placement and settings, to the
// subjects, the driver and the operators' requests.

// controlledRanges implements control.Ranges.
type controlledRanges struct {
	*directory
	*registrations
	*intents
	*splits
	*merges
}

// Control returns the controller of the current term. The driver takes its tasks, and tells it of streams that end
// and of changes of the meta group.
func (s *Sequencer) Control() *control.Controller { return s.control }

// ReconcileDue reports whether the driver should call Reconcile.
func (s *Sequencer) ReconcileDue() bool { return s.phase == serving && s.control.ReconcileDue() }

// Reconcile takes the meta group's progress, works on the ranges, and returns the next step
// for the meta group. busy says that an earlier step is not applied yet. It also removes the marks
// of ranges that may no longer be fast (R13).
func (s *Sequencer) Reconcile(progress []*rangepb.ReplicaProgress, busy bool) control.MetaStep {
	if !s.version.reached(s.cfg.minVersion) {
		return control.MetaStep{}
	}
	step := s.control.Reconcile(progress, busy)
	if len(s.committed.Members().Nodes) == 0 || len(progress) == 0 {
		return step
	}
	s.speech.voters = metaVotersOf(s.committed.Members(), progress)
	changesVotes := step.Change != nil && step.Change.Kind != rangepb.ReplicaChange_KIND_ADD_LEARNER
	// A range's leader reports its followers only with writes, but a voter of an idle range may die too.
	silent := slices.ContainsFunc(progress, func(p *rangepb.ReplicaProgress) bool { return p.Down && !p.Learner })
	s.fast.suspended = silent || busy || changesVotes || s.membership.settings().GetFastRangesOff()
	s.fast.review()
	if changesVotes && !s.fast.none() {
		return control.MetaStep{} // fast ranges must have the meta group's voters (R13)
	}
	return step
}

// SendHeartbeats sends the members their heartbeats, if these are due. The driver calls it right
// after Reconcile, with the applied index of the meta group.
func (s *Sequencer) SendHeartbeats(metaIndex uint64) {
	s.control.Presence.Heartbeats(metaIndex, func(nodeID uint64, h *placementpb.Heartbeat) {
		if n := s.sessions.get(nodeID); n != nil && n.began {
			s.speech.tell(n, &placementpb.FromSequencer_Heartbeat{Heartbeat: h})
		}
	})
}

// answerOperator answers a request about members, settings or jobs. That leaves once everything that is proposed by now is committed,
// behind the cut that shows it.
func (s *Sequencer) answerOperator(by asker, body placementpb.FromSequencerBody) {
	s.speech.reply(by.node, s.speech.toSession(by.session, body), s.speech.rounds.needed(), s.proposals.newest)
}

func (s *Sequencer) askedForMembers(n *node, r *placementpb.MemberRequest) {
	by := askerOf(n, r.Id)
	s.control.Members.Ask(r, by.waits, func(result *placementpb.MemberResult) {
		s.answerOperator(by, &placementpb.FromSequencer_Member{Member: result})
	})
}

func (s *Sequencer) askedForPlacement(n *node, r *placementpb.PlacementRequest) {
	by := askerOf(n, r.Id)
	reply := func(result *placementpb.PlacementResult) {
		s.answerOperator(by, &placementpb.FromSequencer_Placement{Placement: result})
	}
	switch r.Action {
	case placementpb.PlacementRequest_ACTION_SET_POLICY:
		reply(s.policy.asked(r))
	case placementpb.PlacementRequest_ACTION_CHANGE_PROXIES:
		reply(s.proxyList.asked(r))
	case placementpb.PlacementRequest_ACTION_LIST_PINS:
		reply(&placementpb.PlacementResult{Id: r.Id, PinnedRanges: s.directory.pinned()})
	case placementpb.PlacementRequest_ACTION_LEDGERS, placementpb.PlacementRequest_ACTION_RECOVER:
		reply(s.recoveries.asked(r))
	default:
		s.control.Operator.Ask(r, by.waits, reply)
	}
}
