package tenancy

import (
	"bytes"
	"maps"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Floors is how much history a copy of the keyspace has (R17). Each floor includes the cluster's compacted revision.
type Floors struct {
	// Current has the floor of every tenant and, at 0, that of the keys outside.
	Current placementpb.Floors
	Former  FormerFloors
}

// FloorsAt returns the floors of a copy of a cluster that has these revisions and floors.
func FloorsAt(current placementpb.Floors, former FormerFloors, tenants *placementpb.TenantSet, compacted, revision int64) Floors {
	bounded := func(floor int64) int64 { return max(compacted, min(floor, revision)) }
	s := Floors{Current: placementpb.Floors{0: bounded(max(current.Of(nil), former.Forgotten()))}}
	for _, t := range tenants.All() {
		s.Current[t.Id] = bounded(current.Of(t))
	}
	for _, f := range former {
		if f.Revision > compacted {
			s.Former = append(s.Former, &placementpb.Floor{Tenant: f.Tenant, Prefix: f.Prefix, Revision: bounded(f.Revision)})
		}
	}
	return s
}

// FloorsFromList is the inverse of List, for tenants that may have changed since. A removed one leaves its floor to its
// prefix, and a new one gets that of the keys outside.
func FloorsFromList(list []*placementpb.Floor, tenants *placementpb.TenantSet) Floors {
	s := Floors{Current: placementpb.Floors{0: -1}}
	for _, f := range list {
		switch t := tenants.ByID(f.Tenant); {
		case len(f.Prefix) == 0:
			s.Raise(0, f.Revision)
		case bytes.Equal(t.GetPrefix(), f.Prefix):
			s.Raise(t.Id, f.Revision)
		default:
			s.Leave(f)
		}
	}
	for _, t := range tenants.All() {
		if _, listed := s.Current[t.Id]; !listed {
			s.Current[t.Id] = s.Current[0]
		}
	}
	return s
}

// List returns the floor of the keys outside, and then all others with their prefixes.
func (s Floors) List(tenants *placementpb.TenantSet) []*placementpb.Floor {
	list := []*placementpb.Floor{{Revision: s.Current[0]}}
	for _, t := range tenants.All() {
		list = append(list, &placementpb.Floor{Tenant: t.Id, Prefix: t.Prefix, Revision: s.Current[t.Id]})
	}
	return append(list, s.Former...)
}

// Raise raises the floor of a tenant or, with 0, of the keys outside. It never lowers one.
func (s *Floors) Raise(tenant uint64, revision int64) {
	if floor, ok := s.Current[tenant]; !ok || revision > floor {
		s.Current[tenant] = revision
	}
}

// Leave adds the floor of a removed tenant. The keys outside take any that this displaces.
func (s *Floors) Leave(floor *placementpb.Floor) {
	var dropped *placementpb.Floor
	if s.Former, dropped = s.Former.With(floor); dropped != nil {
		s.Raise(0, dropped.Revision)
	}
}

// ByKey returns the floor of each key, or 0.
func (s Floors) ByKey(tenants *placementpb.TenantSet) mvcc.Thresholds {
	return mvcc.MaxThresholds(FloorsByKey(s.Current, tenants), s.Former.ByKey())
}

// Highest returns the revision from which on the copy has the history of all keys.
func (s Floors) Highest() int64 { return RetainedFloors(s.Current).Highest(s.Former.Highest()) }

// ByID returns the floors as a backup or a standby records them. The keys outside the tenants share the highest of theirs.
func (s Floors) ByID(tenants *placementpb.TenantSet, compacted int64) RetainedFloors {
	byID, former := RetainedFloors(maps.Clone(s.Current)), s.Former.ByKey()
	for id, span := range RetainedSpans(tenants) {
		if left := former.Highest(span.Start, span.End); left > 0 {
			byID[id] = max(byID[id], left)
		}
	}
	if len(byID) == 1 && byID[0] == compacted {
		return nil
	}
	return byID
}

// SplitByFloors cuts pieces where the floor changes, and gives each part its floor.
func SplitByFloors(byKey mvcc.Thresholds, pieces []rangepb.Piece) (parts []rangepb.Piece) {
	for _, p := range pieces {
		for span := range byKey.Spans(p.Start, p.End) {
			p.Start, p.End, p.Floor = span.Start, span.End, span.Revision
			parts = append(parts, p)
		}
	}
	return parts
}
