package sequencer

import (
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

// beginIntent proposes a change of a range's replicas, and reports whether it did. An intent waits
// for a leader, so that it does not block splits of an unavailable range.
func (s *Sequencer) beginIntent(x *ledger, change *rangepb.ReplicaChange) bool {
	if !x.open || x.splitPending() {
		return false
	}
	s.fast.unmark(x) // in an earlier entry than the intent
	x.intent = &placementpb.ReplicaIntent{RangeId: x.id, Version: x.desc.ReplicaSetVersion, Change: change}
	c := s.proposals.replicaChanges()
	c.Begun, x.intentBarrier = append(c.Begun, x.intent), s.proposals.newest
	s.control.Directory.Put(x.forControl())
	return true
}

// replicaChanges returns the entry that takes ended and begun intents: the newest proposal.
func (q *proposals) replicaChanges() *placementpb.ChangeReplicas {
	if last := q.open(); last != nil && last.command.GetChangeReplicas() != nil {
		return last.command.GetChangeReplicas()
	}
	c := &placementpb.ChangeReplicas{}
	q.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_ChangeReplicas{ChangeReplicas: c}}, proposal{})
	return c
}

// replicasReported takes a leader's report. Its descriptor is committed in the range's log,
// so it is true even if that leader has been deposed since.
func (s *Sequencer) replicasReported(report *placementpb.ReplicaReport) {
	x := s.directory.get(report.Desc.GetRangeId())
	if x == nil {
		return
	}
	x.unansweredPolls = 0
	if x.intent != nil && s.speech.settled(x.intentBarrier) && meta.EndsIntent(x.desc, x.intent, report.Desc) {
		x.desc, x.intent = report.Desc, nil
		c := s.proposals.replicaChanges()
		c.Ended = append(c.Ended, report.Desc)
		s.control.Directory.Put(x.forControl())
	}
	if report.Desc.ReplicaSetVersion == x.desc.ReplicaSetVersion {
		s.control.Directory.ReplicasReported(x.id, report.Progress)
	}
}

// replicasApplied publishes the new descriptors, and sends the new intents to the leaders.
func (s *Sequencer) replicasApplied(c *placementpb.ChangeReplicas) {
	for _, desc := range c.Ended {
		x := s.directory.get(desc.RangeId)
		x.committed = desc
		s.changes.describe(x)
		s.changes.now = true
	}
	for _, in := range c.Begun {
		s.control.Directory.Ready(in.RangeId)
	}
}
