package node

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
)

// floorsByKey returns the floors that move GC thresholds (R15).
func (f *Frontend) floorsByKey() mvcc.Thresholds {
	return f.Floors.ByKey(f.tenants)
}

// removable returns how far the floors allow each key's history to be removed. The holds are read
// last, because a cut brings them first (R17). On a standby, a tenant's creation may be ahead of the revision.
func (s compacting) removable() mvcc.Thresholds {
	floors := s.c.floorsByKey()
	limit, _ := s.c.Frontier.Revision()
	if s.c.cfg.Simulation != nil {
		limit = min(limit, s.c.cfg.Simulation.KeepHistory())
	}
	if limit = min(limit, s.c.Holds.Lowest()); floors.Highest(nil, nil) <= limit {
		return floors
	}
	return mvcc.MinThresholds(floors, mvcc.UniformThresholds(limit))
}

// AwaitFloors implements proxy.Storage. It waits until this node has removed the history below floors that have just
// risen, as far as it may.
func (c *Core) AwaitFloors(ctx context.Context, floors mvcc.Thresholds) error {
	c.floorWaits.Add(1)
	defer c.floorWaits.Add(-1)
	return c.Integrity.Compactions.WaitFor(ctx, mvcc.MinThresholds(floors, compacting{c}.removable()))
}
