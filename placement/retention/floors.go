package retention

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Floors is the floors of the newest cut. The zero value has none. It is safe for concurrent use.
type Floors struct {
	// changed wakes the task when tenants may have appeared.
	changed background.Signal

	mu struct {
		sync.RWMutex
		floors placementpb.Floors
		// left has the floors of removed tenants, and former has them by key.
		left   tenancy.FormerFloors
		former mvcc.Thresholds
		// recovered has the floors of recovered ranges by key (R21).
		recovered mvcc.Thresholds
		// compacted is the cluster's compacted revision, while there are floors.
		compacted int64
		// byKey is the last result of ByKey, for those tenants. A change of the floors drops it.
		byKey   *mvcc.Thresholds
		tenants *placementpb.TenantSet
	}
	// timeline is that of the last first cut, or nil.
	timeline atomic.Pointer[placementpb.Timeline]
	// flooredTo is that of the cluster's follow state.
	flooredTo atomic.Int64
	// any is whether there are floors. Only Cut uses it.
	any bool
}

// Cut takes the next cut of the sequencer, after the copy of the auth state has.
func (c *Floors) Cut(cut *placementpb.Cut) {
	if cut.Auth != nil || len(cut.AuthChanges) > 0 {
		defer c.changed.Notify()
	}
	if cut.First {
		c.timeline.Store(cut.Timeline)
	}
	if cut.Follow != nil {
		c.flooredTo.Store(cut.Follow.FlooredTo)
	}
	if !c.any && len(cut.Floors) == 0 && cut.Recoveries == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if cut.First || c.mu.floors == nil {
		c.mu.floors, c.mu.former, c.mu.byKey = placementpb.Floors{}, mvcc.Thresholds{}, nil
		c.mu.left = nil
	}
	var former tenancy.FormerFloors
	for _, f := range cut.Floors {
		if c.mu.byKey = nil; len(f.Prefix) > 0 {
			former = append(former, f)
			c.mu.left, _ = c.mu.left.With(f)
		} else {
			c.mu.floors[f.Tenant] = f.Revision
		}
	}
	if former != nil {
		c.mu.former = mvcc.MaxThresholds(c.mu.former, former.ByKey())
	}
	for _, change := range cut.AuthChanges {
		c.mu.floors.AuthChanged(change)
	}
	for _, r := range cut.Recoveries.GetAll() {
		c.mu.recovered = mvcc.MaxThresholds(c.mu.recovered, mvcc.ThresholdsWithin(r.Successor.Start, r.Successor.End, r.Floor, 0))
		c.mu.byKey = nil
	}
	c.mu.compacted = cut.Compacted
	c.any = len(c.mu.floors) > 0 || max(c.mu.former.Highest(nil, nil), c.mu.recovered.Highest(nil, nil)) > 0
}

// Floor returns the highest floor in [start, end), or -1. An empty end is that of the keyspace.
func (c *Floors) Floor(tenants *placementpb.TenantSet, start, end []byte) int64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	floor := c.mu.floors.OfSpan(tenants, start, end)
	if byKey := max(c.mu.former.Highest(start, end), c.mu.recovered.Highest(start, end)); byKey > 0 {
		return max(floor, byKey)
	}
	return floor
}

// ByKey returns the floor of each key, or 0. It reads the tenants under its lock: with older tenants
// than floors, a new tenant's keys would get the floor of the keys outside.
func (c *Floors) ByKey(current func() *placementpb.TenantSet) mvcc.Thresholds {
	c.mu.Lock()
	defer c.mu.Unlock()
	if tenants := current(); c.mu.byKey == nil || tenants != c.mu.tenants {
		byKey := mvcc.MaxThresholds(tenancy.FloorsByKey(c.mu.floors, tenants), mvcc.MaxThresholds(c.mu.former, c.mu.recovered))
		c.mu.byKey, c.mu.tenants = &byKey, tenants
	}
	return *c.mu.byKey
}

// At returns the floors of a copy of the keyspace that has these revisions.
func (c *Floors) At(tenants *placementpb.TenantSet, compacted, revision int64) tenancy.Floors {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return tenancy.FloorsAt(c.mu.floors, c.mu.left, tenants, compacted, revision)
}

// Recovered returns the highest floor that the recovery of a range has left, or 0 (R21).
func (c *Floors) Recovered() int64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.recovered.Highest(nil, nil)
}

// FlooredTo returns the revision up to which only the floors hide the placeholders of a load, or 0.
func (c *Floors) FlooredTo() int64 { return c.flooredTo.Load() }

// FloorRemains reports whether a floor that needs no tenant is above the cluster's compacted revision.
func (c *Floors) FloorRemains() bool {
	c.mu.RLock()
	recovered := c.mu.recovered.Highest(nil, nil) > max(c.mu.compacted, 0)
	c.mu.RUnlock()
	return recovered || c.outlastsTenants()
}

// outlastsTenants reports whether a floor of the keys outside all tenants, or of a removed tenant, is above the
// cluster's compacted revision.
func (c *Floors) outlastsTenants() bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	floor, ok := c.mu.floors[0]
	return ok && floor > c.mu.compacted || c.mu.former.Highest(nil, nil) > max(c.mu.compacted, 0)
}

// All returns a copy of the floors.
func (c *Floors) All() placementpb.Floors {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return maps.Clone(c.mu.floors)
}
