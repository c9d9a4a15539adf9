// Package retention has a server's copy of the floors, which are the compacted revisions of tenants,
// and the task that raises them as history ages (R15).
package retention

import (
	"maps"
	"sync"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Copy is the floors of the newest cut. The zero value has none. It is safe for concurrent use.
type Copy struct {
	// changed wakes the task when tenants may have appeared.
	changed background.Signal

	mu struct {
		sync.RWMutex
		floors placementpb.Floors
		// compacted is the cluster's compacted revision, while there are floors.
		compacted int64
	}
	// any is whether there are floors. Only Cut uses it.
	any bool
}

// Cut takes the next cut of the sequencer, after the copy of the auth state has.
func (c *Copy) Cut(cut *placementpb.Cut) {
	if cut.Auth != nil || len(cut.AuthChanges) > 0 {
		defer c.changed.Notify()
	}
	if !c.any && len(cut.Floors) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if cut.First || c.mu.floors == nil {
		c.mu.floors = placementpb.Floors{}
	}
	c.mu.floors.Set(cut.Floors)
	for _, change := range cut.AuthChanges {
		c.mu.floors.AuthChanged(change)
	}
	c.mu.compacted, c.any = cut.Compacted, len(c.mu.floors) > 0
}

// Floor returns the highest floor in [start, end), or -1. An empty end is that of the keyspace.
func (c *Copy) Floor(tenants *placementpb.TenantSet, start, end []byte) int64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.floors.OfSpan(tenants, start, end)
}

// FloorRemains reports whether the floor of the keys outside all tenants is above the cluster's
// compacted revision. That can outlast the last tenant.
func (c *Copy) FloorRemains() bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	floor, ok := c.mu.floors[0]
	return ok && floor > c.mu.compacted
}

// All returns a copy of the floors.
func (c *Copy) All() placementpb.Floors {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return maps.Clone(c.mu.floors)
}
