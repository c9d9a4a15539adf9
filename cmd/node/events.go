package node

import (
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// takeServingCut gives a cut to the parts that a standalone proxy has, too.
func (c *Core) takeServingCut(cut *placementpb.Cut) {
	c.Version.cut(cut) // before the users, whose tokens it signs
	if err := c.Auth.Cut(cut); err != nil {
		panic(fmt.Sprintf("node: cut at revision %d: %v", cut.Revision, err))
	}
	c.Version.warnOfWeakTokens()
	c.Alarms.Cut(cut)
	c.Members.cut(cut)
	if err := c.Cluster.Cut(cut); err != nil {
		// The sequencer (S) would have to be wrong: serving on would break the order of
		// revisions, so the node stops loudly.
		panic(fmt.Sprintf("node: cut at revision %d: %v", cut.Revision, err))
	}
}

// takeCut takes what the sequencer says of a revision (R6).
func (c *Core) takeCut(cut *placementpb.Cut) {
	c.takeServingCut(cut)
	c.marks.Cut(cut)
	c.catchUp.Cut(cut)
	c.Integrity.Reroute()
	c.Ranges.Eraser.Cut(cut)
	c.Compactor.Request(cut.Compacted)
	if c.Compactor.Waiting() {
		c.Compactor.Kick()
	}
}

// Tick passes one tick, the heartbeat interval, to what the store does not drive:
// reads that have waited for more than awaitTicks are given up, ranges that keep the
// frontier back are nudged, and it is looked how much of the quota is used.
func (c *Core) Tick(awaitTicks int) {
	c.Cluster.woke.Store(false)
	c.Ranges.Readers.Tick(awaitTicks)
	c.Ranges.Eraser.Tick()
	c.Quota.Poll()
	c.Members.Learn(c.Placement.Members())
	// Feeds of other nodes move the frontier, too, and do not tell the compactor.
	c.Compactor.Tick()
	for _, id := range c.catchUp.Tick() {
		c.Cluster.Ranges.Nudge(id)
	}
	if nudged := c.Cluster.Tick(c.cfg.ElectionTicks); len(nudged) > 0 {
		c.log.Info("watches are waiting for lagging ranges; waking them", zap.Int("ranges", len(nudged)), zap.Uint64("first-range", nudged[0]))
	}
}

// awaited says what reads on this node wait for.
func (c *Core) awaited() string {
	if c.Router.Directory() == nil {
		return "the directory of the ranges, which the sequencer sends"
	}
	if c.Meta.Leader() == 0 {
		return "a sequencer"
	}
	if ids := c.Frontier.Lagging(); len(ids) > 0 {
		return fmt.Sprintf("ranges that have not resolved what was granted: %d, the first is %d", len(ids), ids[0])
	}
	return ""
}

// Applied is the replicas' event sink.
func (c *Core) Applied(chunk rangepb.FeedChunk, events []mvcc.Event) {
	if c.measures != nil && len(events) > 0 {
		bytes := 0
		for i := range events {
			bytes += len(events[i].Kv.Key) + len(events[i].Kv.Value)
		}
		c.measures.loads.of(chunk.RangeID).applied(len(events), bytes)
	}
	c.Statistics.Applied(chunk.RangeID, events)
	c.Watch.Applied(chunk, events)
	c.Remote.Applied(chunk, events)
	c.Materialiser.Kick()
	if c.Compactor.Waiting() {
		c.Compactor.Kick()
	}
}
