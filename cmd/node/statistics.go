package node

import (
	"math"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/stats"
	"github.com/hawser-kv/hawser/range/store"
)

// statistics connects the node's stats.Monitor to its other parts.
type statistics struct {
	*stats.Monitor
	// last is the newest report, or nil. It is immutable.
	last atomic.Pointer[placementpb.StoreReport]
	// installs counts the snapshots that are being installed.
	installs atomic.Int32
}

// newStatistics makes the monitor of the local replicas.
func newStatistics(c *Core) *statistics {
	return &statistics{Monitor: stats.New(stats.Config{
		NodeID: c.NodeID, Storage: sizeStorageOf(c), BucketBytes: c.cfg.BucketBytes,
		Data: c.MVCC, Node: &monitoredNode{c: c}, Logger: c.log, MinOverloadWrites: c.cfg.MinOverloadWrites, Tenants: c.tenants,
		After: c.cfg.Router.After, Grid: c.cfg.Grid, Policy: func() *placementpb.Policy { return c.Policy.Current() },
		// The quota's count of compressed values is only as new as the sizes.
		Hurry:     func() bool { return c.cfg.QuotaBytes > 0 && c.Quota.Used() > c.cfg.QuotaBytes/3*2 },
		ReadBytes: func(rangeID uint64) int64 { return c.measures.loads.of(rangeID).readBytes.Load() },
	})}
}

func sizeStorageOf(c *Core) *stats.Storage {
	return &stats.Storage{
		DB: c.DB, MVCC: c.MVCC,
		Guard: func(write func() error) error {
			if c.Members.WasRemoved() { // its directory may be deleted at any moment
				return store.ErrStopped
			}
			if c.LowSpace() {
				return store.ErrNoSpace
			}
			return c.engine.Fault.Write(write)
		},
		Complete: func(d *rangepb.RangeDescriptor) int64 {
			// A replica publishes its revision before its events, which the frontier gets after the monitor.
			resolved, _ := c.Ranges.Readers.Resolved(d.RangeId)
			return min(c.Frontier.CompleteFor(d.RangeId, d.Span(), resolved), c.Frontier.Complete(d.Start, d.End))
		},
		Installing: func() bool { return c.Statistics.installs.Load() > 0 },
	}
}

// installing prepares for a range's snapshot. done has the range measured again.
func (c *Core) installing(rangeID uint64) (done func()) {
	release := c.Integrity.Compactions.Installing(rangeID)
	measure := c.Policy.Meters.Meter.Installing(rangeID)
	c.Statistics.installs.Add(1)
	return func() {
		defer measure()
		defer c.Statistics.installs.Add(-1)
		release()
		if d := c.Ranges.Readers.Descriptor(rangeID); d != nil {
			c.Statistics.Replaced(d.Span())
		}
	}
}

// monitoredNode implements stats.Node.
type monitoredNode struct {
	c *Core
	// removed is the number of versions that had been removed when the compactor was last idle.
	removed uint64
}

func (n *monitoredNode) Replicas(dst []*rangepb.RangeDescriptor) []*rangepb.RangeDescriptor {
	return n.c.Ranges.Readers.AppendServed(dst)
}

func (n *monitoredNode) Reads(rangeID uint64) int64 {
	return n.c.measures.loads.of(rangeID).reads.Load()
}

func (n *monitoredNode) Leads(rangeID uint64) bool { return n.c.Ranges.Readers.LedIn(rangeID) != 0 }

func (n *monitoredNode) WorkerOf(rangeID uint64) int { return n.c.Store.WorkerOf(rangeID) }

func (n *monitoredNode) Usage() stats.Usage {
	if n.c.cfg.Simulation != nil {
		return n.c.cfg.Simulation.Usage()
	}
	saturated := n.c.cfg.monitor.Totals()
	return stats.Usage{Elapsed: background.Uptime(), CPU: saturated.CPU, Workers: n.c.Store.Busy(), Disk: saturated.Disk, Link: saturated.Link}
}

// Compaction also counts removed versions, because a snapshot repeats a compaction at the same
// revision.
func (n *monitoredNode) Compaction() uint64 {
	if removed := n.c.MVCC.Removed(); removed != n.removed && n.c.MVCC.Backlog() == 0 {
		n.removed = removed
	}
	return n.removed + uint64(n.c.Compactor.Removed())
}

func (n *monitoredNode) Session() ([2]uint64, bool) {
	epoch, session, ok := n.c.Client.Session()
	return [2]uint64{epoch, session}, ok && n.c.Version.Known()
}

// Report sends the sequencer the figures of some ranges, and the state of the store.
func (n *monitoredNode) Report(ranges []*placementpb.RangeStats) {
	c := n.c
	free, unreadable := freeForData(c) // 0 keeps replicas away from a disk that cannot be read
	if unreadable == nil && free < math.MaxInt64 {
		free += c.Ranges.Snapshots.BorrowedBytes() // or each snapshot would have its range split
	}
	report := &placementpb.StoreReport{
		DiskUsed: uint64(c.engine.TotalBytes()), DiskFree: free, DiskReserve: c.engine.ReserveBytes(), Quota: uint64(max(c.cfg.QuotaBytes, 0)), Ranges: ranges,
		DiskFreeKnown: unreadable == nil, DiskStalled: c.pulse.Stalled(), Utilization: utilizationOf(c),
	}
	report.StuckSnapshots, report.DeliveredSnapshots = c.Ranges.Snapshots.Findings()
	report.SendingSnapshots = c.Ranges.Snapshots.Progress()
	if report.Quota > 0 { // the quota counts uncompressed bytes
		report.DiskUsed = uint64(c.Quota.Used())
	}
	report.Corrupt = c.Ranges.Eraser.Corrupt()
	c.Statistics.last.Store(report)
	c.Client.ReportStore(report)
}

// utilizationOf returns the measure of a node's load. A node whose disk is stalled is not busy.
func utilizationOf(c *Core) *placementpb.Utilization {
	if c.pulse.Stalled() {
		return &placementpb.Utilization{}
	}
	return c.Statistics.Gauge.Utilization()
}

// reportStall repeats the last figures of the store while its disk is stalled. Measuring them again
// may wait for that disk.
func reportStall(c *Core) {
	if _, ok := (&monitoredNode{c: c}).Session(); ok && c.pulse.Stalled() {
		last := c.Statistics.last.Load()
		c.Client.ReportStore(&placementpb.StoreReport{
			DiskUsed: last.GetDiskUsed(), DiskFree: last.GetDiskFree(), DiskFreeKnown: last.GetDiskFreeKnown(), Quota: last.GetQuota(),
			DiskReserve: last.GetDiskReserve(), Corrupt: last.GetCorrupt(), DiskStalled: true,
		})
	}
}

func (n *monitoredNode) Split(key []byte, done func()) (cancel func()) {
	return n.c.Router.StartSplit(n.c.Client.SplitAutomatically, key, func(_ *placementpb.SplitResult, err error) {
		if err != nil {
			n.c.log.Debug("automatic split failed", zap.Error(err))
		}
		done()
	})
}
