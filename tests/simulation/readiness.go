package simulation

import "fmt"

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
		if err := n.finish(last, compacted); err != nil {
			return fmt.Errorf("node %d: %w", n.index, err)
		}
	}
	return nil
}
