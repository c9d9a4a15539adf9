package tenancy

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxFormer bounds the floors of removed tenants. When one is dropped, the nodes have long removed
// its history, and the newer ones keep the highest floor right.
const maxFormer = 1024

// FormerFloors is the floors of removed tenants, by revision and id. Each has its prefix. It is immutable.
type FormerFloors []*placementpb.Floor

// With adds a floor, and returns the one that it displaces, if any.
func (f FormerFloors) With(floor *placementpb.Floor) (_ FormerFloors, dropped *placementpb.Floor) {
	if slices.ContainsFunc(f, func(old *placementpb.Floor) bool { return old.Tenant == floor.Tenant && old.Revision == floor.Revision }) {
		return f, nil // a follower can drop a tenant twice
	}
	f = append(slices.Clip(f), floor)
	slices.SortFunc(f, func(a, b *placementpb.Floor) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Tenant, b.Tenant))
	})
	if len(f) > maxFormer {
		return f[1:], f[0]
	}
	return f, nil
}

// Forgotten returns a revision that is not below any floor which was displaced, or -1.
func (f FormerFloors) Forgotten() int64 {
	if len(f) < maxFormer {
		return -1
	}
	return f[0].Revision
}

// HasRoom reports whether so many more floors displace none.
func (f FormerFloors) HasRoom(more int) bool { return len(f)+more <= maxFormer }

// ByKey returns the floor of each key, or 0.
func (f FormerFloors) ByKey() mvcc.Thresholds {
	all := make([]mvcc.Thresholds, len(f))
	for i, floor := range f {
		all[i] = floorWithin(&placementpb.Tenant{Prefix: floor.Prefix}, floor.Revision)
	}
	return mvcc.MaxThresholds(all...)
}

// FloorsByKey returns the floor of each key, or 0.
func FloorsByKey(floors placementpb.Floors, tenants *placementpb.TenantSet) mvcc.Thresholds {
	spans := make([]mvcc.ThresholdSpan, 0, tenants.Len())
	for _, t := range tenants.All() {
		spans = append(spans, mvcc.ThresholdSpan{Start: t.Prefix, End: t.End(), Revision: max(floors.Of(t), 0)})
	}
	return mvcc.ThresholdsOf(spans, max(floors.Of(nil), 0))
}

// OnlyFloor returns a revision for the keys of a tenant or, with nil, for those outside all tenants, and 0
// for all others.
func OnlyFloor(t *placementpb.Tenant, tenants *placementpb.TenantSet, revision int64) mvcc.Thresholds {
	if t != nil {
		return floorWithin(t, revision)
	}
	spans := make([]mvcc.ThresholdSpan, 0, tenants.Len())
	for _, t := range tenants.All() {
		spans = append(spans, mvcc.ThresholdSpan{Start: t.Prefix, End: t.End()})
	}
	return mvcc.ThresholdsOf(spans, revision)
}

func floorWithin(t *placementpb.Tenant, revision int64) mvcc.Thresholds {
	return mvcc.ThresholdsWithin(t.Prefix, t.End(), revision, 0)
}
