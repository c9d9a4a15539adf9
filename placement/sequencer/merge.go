package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file merges a range with its right neighbour (R11):
//
//	prepare ── all replicas report ──► freeze ── all report again ──► commit Merge
//	   └─────────────── after mergeTicks ─┴──► thaw
//
// The freeze is not durable, and only this term can commit the Merge entry. So a failover is a
// thaw.

// mergeTicks bounds each of the two phases, and so how long writes to the right range wait.
const mergeTicks = 20

// merges carries out the merges that the controller starts.
type merges struct {
	proposals *proposals
	speech    *speech
	changes   *changes
	directory *directory
	sessions  *sessions
	leaders   *rangeLeaders

	sequencer  interface{ Serving() bool }
	controlled interface {
		Put(control.Range)
		Merged(merged control.Range, rightID uint64)
		Thawed(id uint64)
	}
	deferrals     interface{ cover(*ledger) bool }
	leasing       interface{ mergedAway(*ledger) }
	registrations interface {
		activate(*ledger)
		mergedAway(*ledger)
	}
	splits interface{ mergedAway(*ledger) }

	// polling are those that still collect reports.
	polling []*merge
}

// merge is an attempt to merge two ranges, until its entry is applied or it is given up.
type merge struct {
	left, right *ledger
	// activation is a barrier after which the left range is durably active. The merge raises its m
	// before it commits, and after a failover only an active range is sure to resolve that m.
	activation uint64
	// missing are the reports that the current phase still needs.
	missing []awaitedReport
	// frozen: the right range gets no more revisions. proposed: it has left the directory.
	frozen, proposed bool
	ticks            int
}

type awaitedReport struct {
	node     uint64
	position *placementpb.ReplicaPosition
}

// merging reports whether the range takes part in a merge that is neither reported nor thawed.
func (x *ledger) merging() bool {
	return x.merge != nil || slices.ContainsFunc(x.decided, func(d decided) bool { return d.entry.GetMerge() != nil && !d.reporting })
}

// frozen reports whether the range must get no revision.
func (x *ledger) frozen() bool { return x.merge != nil && x.merge.frozen && x.merge.right == x }

// mergeable reports whether the range's descriptor is committed, stable, and has only voters.
func (x *ledger) mergeable() bool {
	return x.desc == x.committed && x.intent == nil && !x.desc.IsJoint() && !x.splitPending() && !x.merging() &&
		len(x.desc.Voters()) == len(x.desc.Replicas)
}

func sameNodes(a, b *rangepb.RangeDescriptor) bool {
	return len(a.Replicas) == len(b.Replicas) &&
		!slices.ContainsFunc(a.Replicas, func(r *rangepb.Replica) bool { return b.ReplicaOn(r.NodeId) == nil })
}

// StartMerge begins to merge a range with its right neighbour, and reports whether it did. The
// attempt ends by itself, in a merge or a thaw.
func (s *merges) StartMerge(id uint64) bool {
	x := s.directory.get(id)
	if !s.sequencer.Serving() || len(x.desc.End) == 0 || !x.mergeable() {
		return false
	}
	y := s.directory.lookup(x.desc.End)
	if !y.mergeable() || !sameNodes(x.desc, y.desc) || s.deferrals.cover(x) || s.deferrals.cover(y) {
		return false
	}
	if !x.active {
		s.registrations.activate(x)
	}
	m := &merge{left: x, right: y, activation: x.outbox.barrier}
	x.merge, y.merge = m, m
	s.controlled.Put(x.forControl())
	s.controlled.Put(y.forControl())
	s.polling = append(s.polling, m)
	// A left replica that is far behind may need a snapshot, which would then carry both spans.
	m.await(x, x.last)
	m.await(y, y.last)
	s.poll(m)
	return true
}

// MergeDecided implements control.Ranges.
func (s *merges) MergeDecided(id uint64) bool {
	x := s.directory.get(id)
	return x.merging() && (x.merge == nil || x.merge.proposed)
}

// CancelMerge implements control.Ranges.
func (s *merges) CancelMerge(id uint64) {
	if m := s.directory.get(id).merge; m != nil && m.left.id == id {
		s.thaw(m)
	}
}

// await requires a report from every replica of a range.
func (m *merge) await(x *ledger, resolved int64) {
	p := &placementpb.ReplicaPosition{RangeId: x.id, Epoch: x.desc.Epoch, ReplicaSetVersion: x.desc.ReplicaSetVersion, Resolved: resolved}
	for _, r := range x.desc.Replicas {
		m.missing = append(m.missing, awaitedReport{r.NodeId, p})
	}
}

func (s *merges) poll(m *merge) {
	for _, a := range m.missing {
		if n := s.sessions.get(a.node); n != nil && n.began {
			s.speech.tell(n, &placementpb.FromSequencer_MergePoll{MergePoll: a.position})
		}
	}
}

// reported takes a replica's report. One that answers an earlier poll counts only if it
// covers everything that is required now.
func (s *merges) reported(n *node, p *placementpb.ReplicaPosition) {
	x := s.directory.get(p.RangeId)
	if x == nil || x.merge == nil || x.merge.proposed {
		return
	}
	m := x.merge
	m.missing = slices.DeleteFunc(m.missing, func(a awaitedReport) bool {
		return a.node == n.id && a.position.RangeId == p.RangeId && a.position.Epoch == p.Epoch &&
			a.position.ReplicaSetVersion == p.ReplicaSetVersion && a.position.Resolved <= p.Resolved
	})
	s.advance(m)
}

func (s *merges) advance(m *merge) {
	y := m.right
	switch {
	case len(m.missing) > 0:
	case !m.frozen:
		// Every replica is up and close behind, so the freeze will be short.
		m.frozen, m.ticks = true, 0
		m.await(y, y.last)
		s.poll(m)
	case len(y.outbox.items) == 0 && s.speech.settled(y.outbox.barrier) && s.speech.settled(m.activation):
		// Later answers to y's leader bypass the outbox, and must not overtake earlier ones.
		s.propose(m)
	}
}

// tick repeats the polls, and thaws what has taken too long.
func (s *merges) tick() {
	for _, m := range slices.Clone(s.polling) {
		if m.ticks++; m.ticks >= mergeTicks {
			s.thaw(m)
			continue
		}
		s.poll(m)
		s.advance(m)
	}
}

// thaw gives up an attempt that is not proposed.
func (s *merges) thaw(m *merge) {
	s.stopPolling(m)
	m.left.merge, m.right.merge = nil, nil
	s.controlled.Put(m.left.forControl())
	s.controlled.Put(m.right.forControl())
	s.controlled.Thawed(m.left.id)
}

func (s *merges) stopPolling(m *merge) {
	s.polling = slices.DeleteFunc(s.polling, func(other *merge) bool { return other == m })
}

// propose decides the merge. From here on requests that name either old range are rejected.
func (s *merges) propose(m *merge) {
	x, y := m.left, m.right
	s.stopPolling(m)
	m.proposed = true
	cmd := &placementpb.Merge{
		Merged: placementpb.MergedDescriptor(x.desc, y.desc), Right: y.desc, RightMark: y.last, Revision: max(x.last, y.last),
	}
	x.mark(cmd.Revision)
	s.directory.barrier = s.proposals.propose(&placementpb.MetaCommand_Merge{Merge: cmd}, func() { s.applied(x, cmd) })
	s.leaders.decide(x, cmd.Decided())

	s.directory.merge(x, y, cmd.Merged)
	s.leasing.mergedAway(y)
	s.registrations.mergedAway(y)
	s.splits.mergedAway(y)
	s.controlled.Merged(x.forControl(), y.id)
}

// merge gives x the keys of y, in the proposed state.
func (d *directory) merge(x, y *ledger, merged *rangepb.RangeDescriptor) {
	x.ends = append(x.ends[:len(x.ends):len(x.ends)], meta.FormerEnd{Epoch: x.desc.Epoch, End: x.desc.End})
	x.desc = merged
	d.remove(y)
}

// applied publishes the merge: one cut widens the left range and removes the right one.
func (s *merges) applied(x *ledger, cmd *placementpb.Merge) {
	y := x.merge.right
	x.merge, x.committed = nil, cmd.Merged
	s.controlled.Put(x.forControl())
	s.changes.remove(y)
	s.changes.describe(x)
	s.changes.now = true
}

// absorbed returns the range that x takes over in a merge that is proposed and not applied, or
// nil. That range is still in the committed directory.
func (x *ledger) absorbed() *ledger {
	if x.merge == nil || !x.merge.proposed {
		return nil
	}
	return x.merge.right
}
