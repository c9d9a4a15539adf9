package control

import (
	"bytes"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// snapshot is the controller's state at one moment. It belongs to one task.
type snapshot struct {
	view
	// ranges are in key order after prepare.
	ranges []*rangeState
}

// newSnapshot runs under the lock. It copies the members, and a pointer for each range.
func newSnapshot(v *view, table *rangeTable) *snapshot {
	s := &snapshot{view: *v, ranges: table.snapshot()}
	records := v.records()
	s.records = func() Records { return records }
	s.members, s.stores, s.layout = slices.Clone(v.members), maps.Clone(v.stores), planner.Layout{}
	return s
}

// prepare does the part of taking a snapshot that needs no lock.
func (s *snapshot) prepare() {
	s.layout = s.layoutOf(s.members)
	slices.SortFunc(s.ranges, func(x, y *rangeState) int { return bytes.Compare(x.Desc.Start, y.Desc.Start) })
}

// overloaded reports whether the live node that leads a range has reported so.
func (s *snapshot) overloaded(x *rangeState) bool {
	node := x.figures.overloadedOn
	return node != 0 && node == x.figures.leader && !s.member(node).Down
}

// mergeRequested reports whether an operator wants the range at an index merged with the next.
func (s *snapshot) mergeRequested(i int) bool {
	return i+1 < len(s.ranges) && s.ranges[i].mergeWith == s.ranges[i+1].id()
}

// cluster describes the snapshot to the planner, with the ranges at the same indexes. thorough
// asks for the view of a rebalance.
func (s *snapshot) cluster(thorough bool) *planner.Cluster {
	settings := s.settings()
	c := &planner.Cluster{
		Members: slices.Clone(s.members), Replicas: s.replicaTarget(s.records().Committed), Rules: s.records().Committed.Rules(), Ranges: make([]planner.Range, len(s.ranges)),
		MaxBytes: int64(settings.GetRangeMaxBytes()), MergeAfter: milliseconds(settings.GetMergeAfterMs()),
		Paused: s.paused() && !thorough, Thorough: thorough, Upgrading: s.records().Version < placementpb.MaxVersion,
	}
	for i := range c.Members {
		m := &c.Members[i]
		m.Usage, m.Lost = s.stores[m.NodeID].space(), !c.Paused && s.overdue(m.NodeID)
		m.NearlyLost = !c.Paused && s.nearlyOverdue(m.NodeID)
		m.ReportDue = m.Unreported && s.now < stallAfter
		st := s.stores[m.NodeID]
		m.Peak = load.PeakOf(st.report.GetUtilization()).Percent
		if s.now < st.saturatedUntil {
			m.Saturated = st.saturated
		}
	}
	// Every replica has its part of the reads. Splits and moves spread them only over further members.
	readsCount, limitSize := s.now < s.readsCountUntil, s.limitSizes()
	for i, x := range s.ranges {
		f := x.figures.at(s.now)
		work := f.load
		if replicas := s.layout.For(x.Desc).Replicas(); readsCount && len(c.Members) > replicas {
			work += f.readLoad / float64(replicas)
		}
		c.Ranges[i] = planner.Range{
			Group: x.toCopy(!c.Paused, s.now), Load: work, LoadAtMove: x.loadAtMove, BytesAtSpread: x.bytesAtSpread, Leader: f.leader,
			Indivisible: x.indivisible(), Uncuttable: x.uncuttable(s.now), EvenlyLoaded: f.evenOn != 0, Divided: x.divided,
			Refused: f.refused(s.now),
			Calm:    s.now - f.busyAt, Fresh: f.changedAt != 0 && s.now < f.changedAt+freshFor, Sized: f.sized, Measured: f.epoch == x.Desc.Epoch,
			Overloaded: s.overloaded(x), SplitOrdered: s.now < x.splitOrders.again, Pinned: s.now < x.pinnedUntil, StartPinned: x.StartPinned,
			MergeRequested: s.mergeRequested(i), Merging: x.Merging, MergeDeferred: s.now < x.mergeBackoff.until,
		}
		limitSize(&c.Ranges[i], f)
	}
	return c
}

// forecast returns the work that a rebalance has left, in the remaining ranges and bytes of a job.
func (s *snapshot) forecast() *placementpb.PlacementJob {
	jobs, _ := planner.Forecast(s.cluster(true))
	left := workOf(jobs)
	for _, x := range s.ranges {
		left.RemainingBytes -= min(left.RemainingBytes, uint64(s.sentBytes(x)))
	}
	return left
}
