package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// awaitReadiness waits until no node reports that it is catching up. One that did so for ever would
// never pass a readiness probe. A replica that catches up by a snapshot has to compact again.
func (w *world) awaitReadiness(last, compacted int64) error {
	for _, n := range w.remaining() {
		if err := w.quiesce(func() bool { return !n.core.NodeLoad().CatchingUp }); err != nil {
			return fmt.Errorf("node %d does not catch up in ranges %v: %w", n.index, n.core.NodeLoad().LaggingRanges, err)
		}
		// The node reads a range elsewhere while it waits for its snapshot, so it may be ready without it.
		if err := w.quiesce(func() bool { return !n.listedEverywhere() || w.checker.whole(n) == nil }); err != nil {
			return fmt.Errorf("node %d: %w: %w", n.index, w.checker.whole(n), err)
		}
		// The same holds for a replica that lags. One that sleeps may stay behind, without missing a write.
		limit := w.time.now + replayWithin
		if err := w.quiesce(func() bool { return !n.lagsAnother() || w.time.now >= limit }); err != nil {
			return err
		}
		if err := n.finish(last, compacted); err != nil {
			return fmt.Errorf("node %d: %w", n.index, err)
		}
	}
	return nil
}

// replayWithin is how long a replica gets to replay what it has missed.
const replayWithin = 3 * time.Second

// lagsAnother reports whether another node has resolved more of a range that this one holds.
func (n *simNode) lagsAnother() bool {
	for id := range n.core.Ranges.Readers.Spans() {
		own, _ := n.core.Ranges.Readers.Resolved(id)
		for _, other := range n.w.remaining() {
			if resolved, ok := other.core.Ranges.Readers.Resolved(id); ok && resolved > own {
				return true
			}
		}
	}
	return false
}

// readyWithoutReplica is how many ticks a node may take to notice that it lacks a replica: one round
// of its tracker may just have begun, and the next must time out.
const readyWithoutReplica = (2*client.StallTimeouts + 1) * electionTicks

// checkReadiness fails if a node stays ready although it lacks a range in which it votes. A rolling
// restart would then stop another voter. A range without a quorum does not count. It runs at each tick without faults.
func (n *simNode) checkReadiness() error {
	w, c := n.w, n.core
	lacking := -1
	var ranges []*rangepb.RangeDescriptor
	if dir := c.Router.Directory(); dir != nil && w.opt.Registers && !w.opt.Faults && (w.outage == nil || !w.outage.isLost(n)) {
		ranges = dir.All()
		lacking = slices.IndexFunc(ranges, func(d *rangepb.RangeDescriptor) bool {
			return d.HasVoterOn(n.id()) && !c.Ranges.Have(d.Span()) && !c.Ranges.Damaged.Has(d.RangeId) &&
				(w.outage == nil || w.outage.hasQuorum(d) && !w.outage.live.waitsRightly(d.Span()))
		})
	}
	if n.wronglyReady++; lacking < 0 || c.NodeLoad().CatchingUp {
		n.wronglyReady = 0
	}
	if n.wronglyReady > readyWithoutReplica {
		return fmt.Errorf("node %d has been ready for %d ticks without its replica of %v", n.index, n.wronglyReady, ranges[lacking])
	}
	return nil
}
