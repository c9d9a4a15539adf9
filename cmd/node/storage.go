package node

import (
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/migrate"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/integrity"
	"github.com/hawser-kv/hawser/range/replica"
)

// storage is a member's open data directory.
type storage struct {
	engine *engine.Engine
	DB     *pebble.DB
	MVCC   *mvcc.Store
	// Integrity knows what is corrupt on this node.
	Integrity *integrity.Monitor
	self      identity
	founding  membership.Founding
	// incarnation names the data directory.
	incarnation []byte
	// replicaIDs are the ranges of which it had a replica at the start.
	replicaIDs []uint64
	// marks follows the cuts, for a recovery.
	marks   recovery.Marks
	scratch *scratchPlace
	// founded is set if this start has made the node a founder of an empty cluster.
	founded bool
}

// openStorage migrates an engine's data or bootstraps it, and reads who the node is.
func openStorage(cfg *CoreConfig, e *engine.Engine) (_ *storage, err error) {
	if err := migrate.Run(e, e.DB, cfg.Logger); err != nil {
		return nil, fmt.Errorf("%s: %w", e.Dir(), err)
	}
	s := &storage{engine: e, DB: e.DB, Integrity: integrity.NewMonitor(e, cfg.Logger, cfg.Now)}
	node := mvcc.Host{IndexComplete: s.Integrity.Compactions.Complete, FiltersExceedCache: e.FiltersExceedCache}
	node.OnMismatch = func(m mvcc.Mismatch) {
		if s.Integrity.Mismatches.Note(m); cfg.Simulation != nil {
			cfg.Simulation.Mismatch(m)
		}
	}
	if s.MVCC, err = s.Integrity.Index.OpenStore(node, cfg.MVCC); err != nil {
		return nil, s.explain("open the engine", err)
	}
	wasNew := e.IsNew()
	s.founding, err = datadir.Bootstrap{
		Engine: e, Cluster: cfg.Founding, Boundaries: cfg.Boundaries, Explain: s.explain, Logger: cfg.Logger,
		FlagsNodeID: func() uint64 { _, id := cfg.Engine.NewIDs(); return id },
	}.Run()
	if err != nil {
		return nil, err
	}
	s.founded = wasNew && s.founding.Joined == nil
	if s.incarnation, err = membership.OpenIncarnation(s.DB, cfg.Random); err != nil {
		return nil, s.explain("incarnation", err)
	}
	if s.replicaIDs, err = replica.List(s.DB); err != nil {
		return nil, s.explain("list of the replicas", err)
	}
	s.self = newIdentity(&cfg.FrontendConfig, e.Identity.ClusterID, e.Identity.NodeID, s.incarnation, s.founding.List())
	if s.self.record, err = membership.OpenRecord(s.DB); err != nil {
		return nil, s.explain("cluster record", err)
	}
	s.scratch = memberScratch(cfg.Engine.FS, e.Dir(), cfg.hasMemory)
	return s, nil
}

func (s *storage) newSorter() mvcc.Sorter {
	return scratch.NewSorter(s.scratch.forWork(), scratch.DefaultSortBytes)
}

// Err returns the fault of the engine, nil if there was none: whatever else is
// written to it may panic or never return.
func (s *storage) Err() error { return s.engine.Fault.Err() }

// WritePressure says how far the engine is behind its writes, from 0 to engine.MaxPressure.
func (s *storage) WritePressure() int { return s.engine.Pressure() }

// Size returns the bytes of the engine on disk, and those of them that are needed. With a
// quota, inUse is what counts against it.
func (c *Core) Size() (total, inUse int64) {
	size := c.engine.Size
	if c.cfg.QuotaBytes > 0 {
		size = func() engine.Size { return quotaSize(c) }
	}
	s := size()
	// etcd never reports zero, and JSON output would omit the field.
	inUse = max(s.InUse, 1)
	return max(s.Total, inUse), inUse
}

// LiveKeys returns the number of live keys on this node.
func (c *Core) LiveKeys() int64 {
	n, err := c.MVCC.Latest().Count(nil, nil)
	if err != nil {
		c.log.Warn("failed to count keys", zap.Error(err))
	}
	return n
}

// DiskRoom implements proxy.Storage.
func (c *Core) DiskRoom() (bytes uint64, known bool) {
	usage, err := c.cfg.Engine.FS.GetDiskUsage(c.engine.Dir())
	return usage.AvailBytes - min(usage.AvailBytes, c.engine.ReserveBytes()), err == nil && (usage.AvailBytes > 0 || usage.TotalBytes > 0)
}

// LowSpace says whether puts are refused because the disk has too little room.
func (c *Core) LowSpace() bool { return c.Store.LowSpace() }

// Defragment removes the garbage of compactions, and rewrites the engine so that what is deleted takes
// no room. Reads and writes go on meanwhile.
func (c *Core) Defragment(ctx context.Context) error {
	compacting{c}.flush(ctx)
	if c.cfg.QuotaBytes > 0 {
		defer c.Statistics.Settle(ctx)
	}
	return integrity.ClientError(c.engine.Defragment(ctx))
}
