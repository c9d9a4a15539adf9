package tenancy

import (
	"bytes"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// UsesLease has the common prefix of the keys of each lease, for leases that a copy knows only from their keys.
type UsesLease map[int64][]byte

// Add notes a key of a lease.
func (u UsesLease) Add(lease int64, key []byte) {
	common, known := u[lease]
	if !known {
		common = bytes.Clone(key[:min(len(key), placementpb.MaxTenantPrefixBytes)])
	}
	for !bytes.HasPrefix(key, common) {
		common = common[:len(common)-1]
	}
	u[lease] = common
}

// PresumedLeaseOwner returns the record for a lease whose keys all have a prefix: their tenant, if it could have granted the lease.
func PresumedLeaseOwner(tenants *placementpb.TenantSet, lease int64, prefix []byte) uint64 {
	if t := TenantAt(tenants, prefix); len(t.GetLeaseSecret()) > 0 {
		return LeaseOwnerToRecord(t, lease)
	}
	return 0
}

// TenantAt returns the tenant that has a key, or nil.
func TenantAt(tenants *placementpb.TenantSet, key []byte) *placementpb.Tenant {
	if from := tenants.Overlapping(key, nil); len(from) > 0 && from[0].Covers(key, nil) {
		return from[0]
	}
	return nil
}
