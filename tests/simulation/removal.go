package simulation

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// This file checks the removal of history (R9, R15).

// removalDelayTicks is how long GC thresholds stay behind compactions. Without a delay, they overtake
// reads in flight, which only an outage's promise forbids.
func (w *world) removalDelayTicks() int {
	if w.opt.Outage {
		return 20
	}
	return int(w.opt.Seed % 3 * 2)
}

// keptForTheTruth returns the revision that the watch of the truth needs next. Clients compact only
// below it, but a retention does not ask.
func (w *world) keptForTheTruth() int64 {
	if len(w.clients) == 0 || len(w.clients[0].watches) == 0 || w.truthRead {
		return mvcc.UnboundedThreshold
	}
	if truth := w.clients[0].watches[0]; !truth.over {
		return truth.next
	}
	return mvcc.UnboundedThreshold
}

// checkThresholds checks that the node answers no read just below the GC threshold of a span.
func (n *simNode) checkThresholds() error {
	store := n.core.MVCC
	for s := range store.GC.Thresholds().Spans(nil, nil) {
		if s.Revision <= 1 {
			continue
		}
		v, err := store.View(s.Revision - 1)
		if errors.Is(err, mvcc.ErrCompacted) {
			continue
		}
		_, getErr := v.Get(s.Start)
		_, countErr := v.Count(s.Start, s.End)
		scanErr := v.Scan(s.Start, s.End, mvcc.ScanOptions{}, func(*mvccpb.KeyValue) (bool, error) { return false, nil })
		eventsErr := history.Events(store, s.Start, s.End, s.Revision-2, s.Revision, false, func(mvcc.Event) (bool, error) { return false, nil })
		_ = v.Close() // read only
		if getErr == nil || countErr == nil || scanErr == nil || eventsErr == nil {
			return fmt.Errorf("node %d answers a read of [%q, %q) below its GC threshold %d (R9): get %v, count %v, scan %v, events %v",
				n.index, s.Start, s.End, s.Revision, getErr, countErr, scanErr, eventsErr)
		}
	}
	return nil
}

// awaitRemoval waits at rest until every node has removed each key's history up to its floor. The
// floors come from the sequencer's node, and are looked up key by key.
func (w *world) awaitRemoval() error {
	var behind error
	err := w.quiesce(func() bool {
		behind = errors.New("there is no sequencer")
		if s := w.sequencer(); s != nil {
			behind = w.checkRemoval(s)
		}
		return behind == nil
	})
	if err != nil {
		return fmt.Errorf("space does not return: %w: %w", behind, err)
	}
	for _, n := range w.remaining() {
		if err := errors.Join(n.checkThresholds(), n.checkGarbage()); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) checkRemoval(sequencer *simNode) error {
	tenants := sequencer.core.Auth.View().Tenants()
	_, compacted := sequencer.core.Frontier.Revision()
	var keys [][]byte
	for i := range max(w.keys(), keyCount) { // a followed source has keyCount
		keys = append(keys, keyAt(i))
	}
	for i := 0; w.guest != nil && i < keyCount; i++ {
		keys = append(keys, guestKey(i))
	}
	for _, n := range w.remaining() {
		if n.down || n.core.Compactor.Waiting() {
			return fmt.Errorf("node %d is down, or its compaction does not end", n.index)
		}
		for _, key := range keys {
			floor := max(compacted, 0, sequencer.core.Floors.Floor(tenants, key, keySpan(key).End))
			if removed := n.core.MVCC.GC.Removed().At(key); removed != floor {
				return fmt.Errorf("node %d has removed the history of %q up to %d, and its floor is %d", n.index, key, removed, floor)
			}
		}
	}
	return nil
}

// highestThresholds returns the GC threshold of each key on the node that has the highest.
func (w *world) highestThresholds() (highest mvcc.Thresholds) {
	for _, n := range w.remaining() {
		highest = mvcc.MaxThresholds(highest, n.core.MVCC.GC.Thresholds())
	}
	return highest
}

// collect waits until the majority has removed the garbage of every available replica that has passed the last
// compaction, whatever the other ranges do.
func (o *outage) collect() error {
	for _, n := range o.w.remaining() {
		if o.isLost(n) || n == o.slow || !n.up() {
			continue
		}
		c, compacted := n.core, n.core.Compactor.Wanted()
		for _, d := range c.Ranges.Readers.AppendServed(nil) {
			// The replica may have missed a change of voters, which the directory has.
			lost := !o.hasQuorum(d) || o.anyLost([]uint64{d.RangeId})
			if resolved, _ := c.Ranges.Readers.Resolved(d.RangeId); resolved < compacted || lost {
				continue
			}
			err := o.w.stepUntil(fmt.Sprintf("the removal of the history of %v up to %d on node %d", d, compacted, n.index), time.Minute, func() bool {
				return n.core != c || c.Ranges.Readers.Descriptor(d.RangeId) != d || c.MVCC.GC.Removed().Lowest(d.Start, d.End) >= compacted
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
