package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file is the driver's side of the controller, which decides on members, placement and
// upgrades. hosts.go is the controller's side of the sequencer.

// MetaStep is what the driver must do to the meta group.
type MetaStep = control.MetaStep

// ReconcileDue reports whether the driver should call Reconcile.
func (s *Sequencer) ReconcileDue() bool { return s.phase == serving && s.control.ReconcileDue() }

// MetaReconfigured says that a change of the meta group's configuration was applied.
func (s *Sequencer) MetaReconfigured() { s.control.ReconcileSoon() }

// Reconcile takes the meta group's progress, works on the ranges, and returns the next step
// for the meta group. busy says that an earlier step is not applied yet. It also removes the marks
// of ranges that may no longer be fast (R13).
func (s *Sequencer) Reconcile(progress []*rangepb.ReplicaProgress, busy bool) MetaStep {
	if !s.version.reached(s.cfg.minVersion) {
		return MetaStep{}
	}
	step := s.control.Reconcile(progress, busy)
	if len(s.membership.committed) == 0 || len(progress) == 0 {
		return step
	}
	s.speech.voters = metaVotersOf(s.membership.committedList(), progress)
	changesVotes := step.Change != nil && step.Change.Kind != rangepb.ReplicaChange_KIND_ADD_LEARNER
	// A range's leader reports its followers only with writes, but a voter of an idle range may die too.
	silent := slices.ContainsFunc(progress, func(p *rangepb.ReplicaProgress) bool { return p.Down && !p.Learner })
	s.fast.suspended = silent || busy || changesVotes || s.membership.committedHeader.GetSettings().GetFastRangesOff()
	s.fast.review(&s.directory)
	if changesVotes && !s.fast.none() {
		return MetaStep{} // fast ranges must have the meta group's voters (R13)
	}
	return step
}

// SetTaskRunner lets the driver run the work that visits all ranges, such as planner steps, beside
// its other calls. wake is called whenever NextTask has a task, and must not call the sequencer.
// With nil, the default, each task runs inside the call that makes it due.
func (s *Sequencer) SetTaskRunner(wake func()) {
	s.wakeTaskRunner = wake
	s.control.Tasks.SetRunner(wake)
}

// NextTask takes a snapshot for the next task. It returns nil if none is due, or if the last one
// is not finished.
func (s *Sequencer) NextTask() *control.Task { return s.control.Tasks.Next() }

// FinishTask uses what still holds of the result of a task that has run.
func (s *Sequencer) FinishTask(t *control.Task) { s.control.Tasks.Finish(t) }

// answerLater prepares the answer to a node's current session. send lets it leave once everything
// that is proposed by then is committed, behind the cut that shows it.
func (s *Sequencer) answerLater(n *node) (m *placementpb.FromSequencer, send func()) {
	m = s.speech.to(n)
	return m, func() { s.speech.reply(n, m, s.speech.rounds.needed(), s.proposals.newest) }
}

func (s *Sequencer) askMembers(n *node, r *placementpb.MemberRequest) {
	m, send := s.answerLater(n)
	s.control.Members.Ask(r, func() bool { return n.in(m.Session) }, func(result *placementpb.MemberResult) {
		m.Body = &placementpb.FromSequencer_Member{Member: result}
		send()
	})
}

func (s *Sequencer) askPlacement(n *node, r *placementpb.PlacementRequest) {
	m, send := s.answerLater(n)
	if r.Action == placementpb.PlacementRequest_ACTION_SET_POLICY {
		m.Body = &placementpb.FromSequencer_Placement{Placement: s.policy.asked(r, &s.authentication, &s.proposals)}
		send()
		return
	}
	s.control.Operator.Ask(r, func() bool { return n.in(m.Session) }, func(result *placementpb.PlacementResult) {
		m.Body = &placementpb.FromSequencer_Placement{Placement: result}
		send()
	})
}

func (p *speech) memberResult(n *node, r *placementpb.MemberResult, round, barrier uint64) {
	m := p.to(n)
	m.Body = &placementpb.FromSequencer_Member{Member: r}
	p.reply(n, m, round, barrier)
}

func (p *speech) placementResult(n *node, r *placementpb.PlacementResult, round, barrier uint64) {
	m := p.to(n)
	m.Body = &placementpb.FromSequencer_Placement{Placement: r}
	p.reply(n, m, round, barrier)
}

// upgradeResult answers behind the cut that tells the nodes of a new version.
func (p *speech) upgradeResult(n *node, r *placementpb.UpgradeResult) {
	m := p.to(n)
	m.Body = &placementpb.FromSequencer_Upgrade{Upgrade: r}
	p.replyInOrder(n, m, 0)
}
