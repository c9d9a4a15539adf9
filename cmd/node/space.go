package node

import (
	"context"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/space/alarm"
	"github.com/hawser-kv/hawser/space/prefixquota"
	"github.com/hawser-kv/hawser/space/quota"
	"github.com/hawser-kv/hawser/space/reclaim"
)

// wireSpace makes the components that limit and free the node's disk space.
func wireSpace(c *Core) {
	set := alarm.NewSet(c.NodeID, c.Client)
	c.Quota = quota.New(quota.Config{
		Bytes: c.cfg.QuotaBytes, InUse: func() int64 { return quotaSize(c).InUse },
		Flush: func(ctx context.Context) error {
			defer c.Statistics.Settle(ctx)
			return c.engine.Flush(ctx)
		},
		Collect: func(done func(error)) func() { return c.Compactor.Flush(done) },
		Reclaim: reclaimCollected(c),
		Alarms:  set, Logger: c.log,
	})
	c.Frontend.Alarms = &alarms{Set: set, quota: c.Quota}
	c.Policy.Meter, c.Policy.History.Meter = prefixquota.NewMeter(meteredData{c}), newHistoryMeter(c)
	c.copyFrontend()
	c.reclaimer = reclaim.NewDisk(reclaim.Config{
		Engine: c.engine, QuotaBytes: c.cfg.QuotaBytes,
		LogBytes: func() int64 { return c.Ranges.LogBytes() },
		Removed:  c.collections.Load,
		LowDisk:  c.LowSpace, OverQuota: c.Quota.Exceeded, Alarmed: set.NoSpace,
		Fault: c.Err, Logger: c.log,
	})
}

// reclaimCollected returns a function that runs an LSM compaction if history was removed since its
// last one. Pebble's estimate of deleted bytes lags behind a flush, and misses rows in level 0.
// A nearly full disk is left to c.reclaimer, because a second compaction would need more space.
func reclaimCollected(c *Core) func(context.Context) {
	var reclaimed int64
	return func(ctx context.Context) {
		collections := c.collections.Load()
		if collections == reclaimed || c.LowSpace() {
			return
		}
		reclaimed = collections
		defer c.engine.Hurry()()
		// Merge sees only SSTables, and a collection may have ended since the put's flush.
		if c.engine.Flush(ctx) == nil {
			_ = c.engine.Merge(ctx) // what is left counts against the quota, until c.reclaimer frees it
		}
	}
}

// enforceQuota starts the task that raises NOSPACE for writes that entered at other nodes.
func enforceQuota(c *Core, g *background.Group) {
	c.Quota.Start(g, quota.Enforcement{
		Interval: c.cfg.Store.TickInterval, Timeout: c.cfg.Router.RequestTimeout,
		Revision: func() int64 {
			revision, _ := c.Frontier.Revision()
			return revision
		},
		// A follower's writes pass no proxy either.
		Alone: func() bool { return c.Members.Alone() && !c.Follow.State().Ingests() },
	})
}

// quotaSize measures the engine as a quota counts it: before all compression.
func quotaSize(c *Core) engine.Size {
	s := c.engine.Uncompressed()
	s.InUse = c.Statistics.Compression().Expand(s.InUse)
	s.Total = max(s.Total, s.InUse)
	return s
}
