package node

import (
	"github.com/hawser-kv/hawser/proxy"
)

// BusiestRanges returns the ranges that have metrics of their own.
func (c *Core) BusiestRanges() []uint64 { return c.measures.loads.busiestIDs() }

// watchStats returns the figures that need no disk.
func (c *Frontend) watchStats() proxy.Stats {
	watch := c.Watch.Stats()
	_, compacted := c.Frontier.Revision()
	return proxy.Stats{
		Compacted: max(compacted, 0), PendingEvents: c.Watch.PendingEvents(), Feeds: c.Keyspace.Feeds.Count(),
		WatchStreams: watch.Streams, Watchers: watch.Watchers, SlowWatchers: watch.Behind,
		HistoryReads: uint64(watch.Reads), HistoryRows: uint64(watch.ReadRows),
	}
}

// Stats returns the figures of this moment for the metrics.
func (c *Core) Stats() proxy.Stats {
	s, engine, rounds, leases := c.watchStats(), c.DB.Metrics(), c.Store.Stats(), c.Placement.Leases()
	if usage, err := c.cfg.Engine.FS.GetDiskUsage(c.engine.Dir()); err == nil {
		s.DiskFree, s.DiskFreeKnown = usage.AvailBytes, usage.TotalBytes > 0
	}
	s.Leases, s.ExpiredLeases = leases.Leases, leases.Waiting
	s.LeasesGranted, s.LeasesRenewed, s.LeasesRevoked, s.LeasesExpired = leases.Granted, leases.Renewed, leases.Revoked, leases.Expired
	s.RemovedVersions, s.ReserveBytes, s.Compacted = c.MVCC.Removed(), c.engine.ReserveBytes(), max(s.Compacted, c.MVCC.Forgotten())
	s.FsyncNanoseconds, s.WALBytes = engine.LogWriter.FsyncLatency, engine.WAL.BytesWritten
	s.Rounds, s.Commits, s.Syncs = rounds.Rounds, rounds.Commits, rounds.Syncs
	return s
}
