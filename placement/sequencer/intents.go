package sequencer

import (
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file changes the replicas of ranges, one step at a time (R12):
//
//	sequencer   commit intent ─► poll ─────────────► commit the reported descriptor
//	leader                       └─► change or decline ─► report ─┘
//
// Only a report of the next replica set version ends an intent, never a timeout.

// intents carries out the changes of replicas that the controller chooses.
type intents struct {
	proposals *proposals
	speech    *speech
	changes   *changes
	directory *directory
	leaders   *rangeLeaders

	controlled interface {
		Put(control.Range)
		Ready(id uint64)
		ReplicasReported(id uint64, progress []*rangepb.ReplicaProgress)
	}
	fast          interface{ unmark(*ledger) }
	registrations interface{ wakeAll(*ledger) }

	// wakeTicks is Config.WakeTicks.
	wakeTicks int
}

// BeginIntent proposes a change of a range's replicas, and reports whether it did. An intent waits
// for a leader, so that it does not block splits of an unavailable range.
func (s *intents) BeginIntent(id uint64, change *rangepb.ReplicaChange) bool {
	x := s.directory.get(id)
	if !x.open || x.splitPending() {
		return false
	}
	s.fast.unmark(x) // in an earlier entry than the intent
	x.intent = &placementpb.ReplicaIntent{RangeId: x.id, Version: x.desc.ReplicaSetVersion, Change: change}
	c := s.entry()
	c.Begun, x.intentBarrier = append(c.Begun, x.intent), s.proposals.newest
	s.controlled.Put(x.forControl())
	return true
}

// entry returns the command that takes ended and begun intents: that of the newest proposal.
func (s *intents) entry() *placementpb.ChangeReplicas {
	c := s.proposals.openCommand().GetChangeReplicas()
	if c == nil {
		c = &placementpb.ChangeReplicas{}
		s.proposals.propose(&placementpb.MetaCommand_ChangeReplicas{ChangeReplicas: c}, func() { s.applied(c) })
	}
	return c
}

// PollReplicas polls the registered leader. If that stays silent, all replicas are woken:
// it may have stopped while the others sleep without a leader.
func (s *intents) PollReplicas(id uint64, handOver bool) bool {
	x := s.directory.get(id)
	if !x.open || !s.speech.settled(x.intentBarrier) {
		return false
	}
	poll := &placementpb.ReplicaPoll{RangeId: id, Intent: x.intent, HandOver: handOver}
	s.leaders.send(x, &placementpb.FromSequencer_ReplicaPoll{ReplicaPoll: poll})
	if x.unansweredPolls >= s.wakeTicks {
		x.unansweredPolls = 0
		s.registrations.wakeAll(x)
	}
	x.unansweredPolls++
	return true
}

// reported takes a leader's report. Its descriptor is committed in the range's log,
// so it is true even if that leader has been deposed since.
func (s *intents) reported(report *placementpb.ReplicaReport) {
	x := s.directory.get(report.Desc.GetRangeId())
	if x == nil {
		return
	}
	x.unansweredPolls = 0
	if x.intent != nil && s.speech.settled(x.intentBarrier) && meta.EndsIntent(x.desc, x.intent, report.Desc) {
		x.desc, x.intent = report.Desc, nil
		c := s.entry()
		c.Ended = append(c.Ended, report.Desc)
		s.controlled.Put(x.forControl())
	}
	if report.Desc.ReplicaSetVersion == x.desc.ReplicaSetVersion {
		s.controlled.ReplicasReported(x.id, report.Progress)
	}
}

// applied publishes the new descriptors, and sends the new intents to the leaders.
func (s *intents) applied(c *placementpb.ChangeReplicas) {
	for _, desc := range c.Ended {
		x := s.directory.get(desc.RangeId)
		x.committed = desc
		s.changes.describe(x)
		s.changes.now = true
	}
	for _, in := range c.Begun {
		s.controlled.Ready(in.RangeId)
	}
}
