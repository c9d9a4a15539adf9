// Package floors maps the floors of tenants, which are their compacted revisions, to keys (R15).
package floors

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/internal/storage/gc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxFormer bounds the floors of removed tenants. When one is dropped, the nodes have long removed
// its history, and the newer ones keep the highest floor right.
const maxFormer = 1024

// Former is the floors of removed tenants, by revision and id. Each has its prefix. It is immutable.
type Former []*placementpb.Floor

// With adds a floor, and returns the one that it displaces, if any.
func (f Former) With(floor *placementpb.Floor) (_ Former, dropped *placementpb.Floor) {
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
func (f Former) Forgotten() int64 {
	if len(f) < maxFormer {
		return -1
	}
	return f[0].Revision
}

// HasRoom reports whether so many more floors displace none.
func (f Former) HasRoom(more int) bool { return len(f)+more <= maxFormer }

// ByKey returns the floor of each key, or 0.
func (f Former) ByKey() gc.Thresholds {
	all := make([]gc.Thresholds, len(f))
	for i, floor := range f {
		all[i] = of(&placementpb.Tenant{Prefix: floor.Prefix}, floor.Revision)
	}
	return gc.Max(all...)
}

// ByKey returns the floor of each key, or 0.
func ByKey(floors placementpb.Floors, tenants *placementpb.TenantSet) gc.Thresholds {
	spans := make([]gc.Span, 0, tenants.Len())
	for _, t := range tenants.All() {
		spans = append(spans, gc.Span{Start: t.Prefix, End: t.End(), Revision: max(floors.Of(t), 0)})
	}
	return gc.Of(spans, max(floors.Of(nil), 0))
}

// Only returns a revision for the keys of a tenant or, with nil, for those outside all tenants, and 0
// for all others.
func Only(t *placementpb.Tenant, tenants *placementpb.TenantSet, revision int64) gc.Thresholds {
	if t != nil {
		return of(t, revision)
	}
	spans := make([]gc.Span, 0, tenants.Len())
	for _, t := range tenants.All() {
		spans = append(spans, gc.Span{Start: t.Prefix, End: t.End()})
	}
	return gc.Of(spans, revision)
}

func of(t *placementpb.Tenant, revision int64) gc.Thresholds {
	return gc.Within(t.Prefix, t.End(), revision, 0)
}
