package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file merges a range with its right neighbour (R11):
//
//	prepare ── all replicas report ──► freeze ── all report again ──► commit Merge
//	   └─────────────── after mergeTicks ─┴──► thaw
//
// Nothing is durable before the Merge entry, which only this term can commit. So a failover
// is a thaw.

// mergeTicks bounds each of the two phases, and so how long writes to the right range wait.
const mergeTicks = 20

// merge is an attempt to merge two ranges, until its entry is applied or it is given up.
type merge struct {
	left, right *ledger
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

// startMerge begins to merge x with its right neighbour, and reports whether it did. It
// refuses until the replicas can apply a merge.
func (s *Sequencer) startMerge(x *ledger) bool { return false }

// mergeApplied publishes the merge: one cut widens the left range and removes the right one.
func (s *Sequencer) mergeApplied(x *ledger, cmd *placementpb.Merge) {
	y := x.merge.right
	x.merge, x.committed = nil, cmd.Merged
	s.changes.remove(y)
	s.changes.describe(x)
	s.changes.now = true
}
