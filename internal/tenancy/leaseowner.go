package tenancy

import (
	"cmp"

	"github.com/hawser-kv/hawser/proto/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The code in leaseowner*.go tells which tenant has a lease (R15). A lease outside its tenant's block records that
// tenant's id, and any other belongs to the tenant of its block.

// LeaseOwner returns the id of a lease's tenant, which need not exist, or 0. recorded is the one that the lease records.
func LeaseOwner(lease int64, recorded uint64) uint64 {
	return cmp.Or(recorded, placementpb.LeaseBlock(lease))
}

// LeaseOwnerToRecord returns what a tenant's lease must record. t may be nil.
func LeaseOwnerToRecord(t *placementpb.Tenant, lease int64) uint64 {
	if placementpb.LeaseBlock(lease) == t.GetId() {
		return 0
	}
	return t.GetId()
}

// LeaseMappingOf returns the translation of a tenant's ids.
func LeaseMappingOf(t *placementpb.Tenant) leaseid.Mapping {
	return leaseid.Mapping{Base: t.LeaseBase(), Secret: t.LeaseSecret}
}

// AddLeaseSecret returns the change that lets a tenant use wide ids.
func AddLeaseSecret(t *placementpb.Tenant) *placementpb.TenantChange {
	return &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_ADD_LEASE_SECRET, Tenant: &placementpb.Tenant{Id: t.Id, Name: t.Name}}
}

// LeaseRecords has the tenants that leases record, by stored id. It holds no 0.
type LeaseRecords map[int64]uint64

// Set records a tenant or, with 0, none.
func (r *LeaseRecords) Set(lease int64, tenant uint64) {
	switch {
	case tenant == 0:
		delete(*r, lease)
	case *r == nil:
		*r = LeaseRecords{lease: tenant}
	default:
		(*r)[lease] = tenant
	}
}

// Column returns the record of each lease, or nil if there are none.
func (r LeaseRecords) Column(leases []int64) []uint64 {
	if len(r) == 0 {
		return nil
	}
	column := make([]uint64, len(leases))
	for i, id := range leases {
		column[i] = r[id]
	}
	return column
}

// LeaseOwnersFromColumn is the inverse of Column.
func LeaseOwnersFromColumn(leases []int64, column []uint64) (r LeaseRecords) {
	for i := range min(len(leases), len(column)) {
		r.Set(leases[i], column[i])
	}
	return r
}

// SelectLeases returns the listed leases whose tenant, as LeaseOwner tells it, is wanted.
func SelectLeases(l *placementpb.LeaseListed, wanted func(tenant uint64) bool) (leases []int64) {
	for i, id := range l.GetLeases() {
		var recorded uint64
		if i < len(l.Tenants) {
			recorded = l.Tenants[i]
		}
		if wanted(LeaseOwner(id, recorded)) {
			leases = append(leases, id)
		}
	}
	return leases
}
