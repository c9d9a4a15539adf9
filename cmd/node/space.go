package node

import (
	"context"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/space/alarm"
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
		Collect:        func(done func(error)) func() { return c.Compactor.Flush(done) },
		RequestReclaim: func(done func()) { c.reclaimer.Request(done) },
		Hurry:          c.engine.Hurry,
		Alarms:         set, Logger: c.log,
	})
	c.Frontend.Alarms = &alarms{Set: set, quota: c.Quota}
	c.Policy.Meters.Meter = newMeter(c)
	c.reclaimer = reclaim.NewDisk(reclaim.Config{
		Engine: c.engine, QuotaBytes: c.cfg.QuotaBytes, ReserveBytes: c.engine.ReserveBytes(),
		LogBytes: func() int64 { return c.Ranges.LogBytes() },
		Removed:  c.collections.Load,
		LowDisk:  c.LowSpace, OverQuota: c.Quota.Exceeded, Alarmed: set.NoSpace,
		Fault: c.Err, Logger: c.log,
	})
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
