package node

import (
	"context"

	"github.com/hawser-kv/hawser/internal/storage/gc"
)

// floorsOf returns the floors that move GC thresholds (R15).
func floorsOf(f *Frontend) func() gc.Thresholds {
	return func() gc.Thresholds {
		return f.Floors.ByKey(f.tenants)
	}
}

// removable returns how far the floors allow each key's history to be removed. The holds are read
// last, because a cut brings them first (R17). On a standby, a tenant's creation may be ahead of the revision.
func (s compacting) removable() gc.Thresholds {
	floors := floorsOf(s.c.Frontend)()
	limit, _ := s.c.Frontier.Revision()
	if s.c.cfg.Simulation != nil {
		limit = min(limit, s.c.cfg.Simulation.KeepHistory())
	}
	if limit = min(limit, s.c.Holds.Lowest()); floors.Highest(nil, nil) <= limit {
		return floors
	}
	return gc.Min(floors, gc.Uniform(limit))
}

// awaitFloors waits until this node has removed the history below floors that have just risen, as far
// as it may.
func (s compacting) awaitFloors(ctx context.Context, floors gc.Thresholds) error {
	s.c.floorWaits.Add(1)
	defer s.c.floorWaits.Add(-1)
	return s.c.Integrity.Compactions.WaitFor(ctx, gc.Min(floors, s.removable()))
}
