package placementpb

import (
	"bytes"
	"maps"
	"slices"
)

// Floors are the compacted revisions of tenants by id and, at 0, of the keys outside them (R15).
// The cluster's compacted revision applies wherever it is higher.
type Floors map[uint64]int64

// Of returns the floor of a tenant or, for nil, of the keys outside. -1 means none.
func (f Floors) Of(t *Tenant) int64 {
	floor, ok := f[t.GetId()]
	if !ok {
		floor = -1
	}
	if t != nil && t.Created > 1 { // there is no history before revision 1
		return max(floor, t.Created)
	}
	return floor
}

// OfSpan returns the highest floor of the keys in [start, end). An empty end is that of the keyspace.
func (f Floors) OfSpan(tenants *TenantSet, start, end []byte) int64 {
	floor := int64(-1)
	for _, t := range tenants.Overlapping(start, end) {
		if bytes.Compare(start, t.Prefix) < 0 {
			floor = max(floor, f.Of(nil))
		}
		floor = max(floor, f.Of(t))
		if start = t.End(); start == nil || len(end) > 0 && bytes.Compare(start, end) >= 0 {
			return floor
		}
	}
	return max(floor, f.Of(nil))
}

// Lowest returns the revision up to which the whole cluster may be compacted.
func (f Floors) Lowest(tenants *TenantSet) int64 {
	lowest := f.Of(nil)
	for _, t := range tenants.All() {
		lowest = min(lowest, f.Of(t))
	}
	return lowest
}

// Set takes floors that have risen.
func (f Floors) Set(risen []*Floor) {
	for _, r := range risen {
		f[r.Tenant] = r.Revision
	}
}

// AuthChanged forgets the floor of a tenant that a valid change drops, and returns its id or 0.
func (f Floors) AuthChanged(c *AuthChange) (dropped uint64) {
	if c.GetTenant().GetAction() != TenantChange_ACTION_FINISH_REMOVAL {
		return 0
	}
	dropped = c.GetTenant().GetTenant().GetId()
	delete(f, dropped)
	return dropped
}

// List returns the floors by tenant id.
func (f Floors) List() (all []*Floor) {
	for _, id := range slices.Sorted(maps.Keys(f)) {
		all = append(all, &Floor{Tenant: id, Revision: f[id]})
	}
	return all
}
