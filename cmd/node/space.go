package node

import (
	"context"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
)

// diskSpace limits, frees and follows the node's disk space.
type diskSpace struct {
	// Quota bounds the bytes in use, and reclaimer frees the space of garbage.
	Quota     *quota.Node
	reclaimer *compactor.DiskReclaimer
	diskTrend diskspace.Trend
}

func (c *Core) newDiskSpace() *diskSpace {
	s := new(diskSpace)
	s.Quota = quota.NewNode(quota.NodeConfig{
		Bytes: c.cfg.QuotaBytes, InUse: func() int64 { return quotaSize(c).InUse },
		Flush: func(ctx context.Context) error {
			defer c.Statistics.Settle(ctx)
			return c.engine.Flush(ctx)
		},
		Collect:        func(done func(error)) func() { return c.Compactor.Flush(done) },
		RequestReclaim: func(done func()) { c.reclaimer.Request(done) },
		Hurry:          c.engine.Hurry,
		Alarms:         c.alarmSet, Logger: c.log,
	})
	s.reclaimer = compactor.NewDiskReclaimer(compactor.ReclaimConfig{
		Engine: c.engine, QuotaBytes: c.cfg.QuotaBytes, ReserveBytes: c.engine.ReserveBytes(),
		LogBytes: c.Ranges.LogBytes,
		Removed:  func() int64 { return c.collections.Load() },
		LowDisk:  c.LowSpace, OverQuota: s.Quota.Exceeded, Alarmed: c.alarmSet.NoSpace,
		Tight: func() bool { return c.Store.Disk().IsTight() },
		Fault: c.Err, Logger: c.log,
	})
	return s
}

// replicaPressure slows the writes to the local replicas while the engine is behind, or while moves must free the disk first.
func (c *Core) replicaPressure() int {
	if !c.Statistics.Shedding() {
		return c.WritePressure()
	}
	tickBytes := float64(c.Store.Disk().SheddingRate()) * c.cfg.Tick.Seconds()
	return max(c.WritePressure(), replica.PressureFor(int64(tickBytes)))
}

// enforceQuota starts the task that raises NOSPACE for writes that entered at other nodes.
func enforceQuota(c *Core, g *background.Group) {
	c.Quota.Start(g, quota.Enforcement{
		Interval: c.cfg.Tick, Timeout: c.cfg.Router.RequestTimeout,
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

// startDiskTrend samples the free space, for the disk's growth.
func startDiskTrend(g *background.Group, c *Core) {
	g.Every(diskspace.TrendInterval, func(t *background.Task) {
		if free, err := freeForData(c); err == nil {
			c.diskTrend.Observe(t.Now(), free)
		}
	})
}
