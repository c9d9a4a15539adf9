package simulation

import (
	"fmt"
	"time"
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
