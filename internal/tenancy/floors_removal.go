package tenancy

import "github.com/hawser-kv/hawser/proto/placementpb"

// Vanished returns the floors that stay of the tenants which a follower drops at a revision (R17).
func Vanished(before, after *placementpb.TenantSet, revision int64) (left []*placementpb.Floor) {
	for _, t := range before.All() {
		if after.ByID(t.Id) == nil {
			left = append(left, &placementpb.Floor{Tenant: t.Id, Prefix: t.Prefix, Revision: revision})
		}
	}
	return left
}

// Removal returns the change by which a cluster that does not follow would have left a floor.
func Removal(left *placementpb.Floor) *placementpb.AuthChange {
	return &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: &placementpb.TenantChange{
		Action: placementpb.TenantChange_ACTION_FINISH_REMOVAL, Tenant: &placementpb.Tenant{Id: left.Tenant}, Floor: left,
	}}}
}

// Highest returns the highest floor, or -1.
func (f FormerFloors) Highest() int64 {
	if len(f) == 0 {
		return -1
	}
	return f[len(f)-1].Revision
}
