package node

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// takeCut takes what the sequencer says of a revision (R6).
func (c *Core) takeCut(cut *placementpb.Cut) {
	membership.Upgrade{Directory: c.engine, Send: c.Client.Send, Logger: c.log}.Cut(cut)
	c.serveCut(cut)
	c.self.record.Cut(cut)
	if cut.Auth != nil || len(cut.AuthChanges) > 0 {
		c.events.Tenants(c.tenants().All())
	}
	c.events.Cut(cut)
	c.marks.Cut(cut)
	c.marks.Users(c.Auth.View().State, cut.Revision)
	c.catchUp.Cut(cut)
	c.Integrity.Reroute()
	c.Ranges.Eraser.Cut(cut)
	c.MVCC.CompactionHashes.Observe(cut.Compacted)
	c.backupHold.Request(cut.Compacted)
}

// Tick passes one tick, the heartbeat interval, to what the store does not drive:
// reads that have waited for more than awaitTicks are given up, ranges that keep the
// frontier back are nudged, and it is looked how much of the quota is used.
func (c *Core) Tick(awaitTicks int) {
	c.history.woke.Store(false)
	c.Ranges.Readers.Tick(awaitTicks)
	c.Ranges.Eraser.Tick()
	c.Remote.TickFeeds()
	c.Quota.Poll()
	c.Members.Learn(c.Placement.Members())
	c.Holds.Tick(c.cfg.Tick, c.reclaimer.Urgent)
	c.backupHold.Tick()
	c.Compactor.Tick()
	for _, id := range c.catchUp.Tick() {
		c.Keyspace.Ranges.Nudge(id)
	}
	if nudged := c.Keyspace.Tick(c.cfg.ElectionTicks); len(nudged) > 0 {
		c.log.Info("watches are waiting for lagging ranges; waking them", zap.Int("ranges", len(nudged)), zap.Uint64("first-range", nudged[0]))
	}
}

// Applied is the replicas' event sink.
func (c *Core) Applied(chunk rangepb.FeedChunk, events []mvcc.Event) {
	if len(events) > 0 {
		bytes := 0
		for i := range events {
			bytes += len(events[i].Kv.Key) + len(events[i].Kv.Value)
		}
		load := c.measures.loads.of(chunk.RangeID)
		load.versions.Add(int64(len(events)))
		load.versionBytes.Add(int64(bytes))
	}
	c.Statistics.Applied(chunk.RangeID, events)
	c.Policy.Meters.Meter.Counted(chunk.RangeID, chunk.UpTo)
	c.Watch.Applied(chunk, events)
	c.Remote.Applied(chunk, events)
	c.Materialiser.Kick()
}
