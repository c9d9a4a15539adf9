package placementpb

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Bounds on tenants.
const (
	MaxTenants           = 4096
	MaxTenantNameBytes   = 63
	MaxTenantPrefixBytes = MaxQuotaPrefixBytes
	// MaxTenantID keeps the ids of all tenants' leases positive.
	MaxTenantID = 1<<(62-tenantLeaseBits) - 1

	DefaultRetentionSeconds = 60 * 60
	MaxRetentionSeconds     = 366 * 24 * 60 * 60
)

// Each tenant has a block of stored lease ids. A lease in it is the tenant's, unless it records another (R15):
//
//	0 | 1 | tenant id (22 bits) | id within the tenant (40 bits)
const (
	tenantLeaseBits = 40
	tenantLeaseMark = 1 << 62
	// TenantLeaseIDs is the size of a block. No lease has the first id of one.
	TenantLeaseIDs = 1 << tenantLeaseBits
)

// LeaseBlock returns the id of the tenant, present or not, whose block holds a lease id; or 0.
func LeaseBlock(lease int64) uint64 {
	if lease < tenantLeaseMark {
		return 0
	}
	return uint64(lease-tenantLeaseMark) >> tenantLeaseBits
}

// LeaseBase returns the first id of the tenant's block.
func (t *Tenant) LeaseBase() int64 { return tenantLeaseMark | int64(t.Id)<<tenantLeaseBits }

// End returns the first key after the tenant's prefix, or nil if there is none.
func (t *Tenant) End() []byte { return rangepb.PrefixSpan(t.Prefix).End }

// RangeEnd returns End as etcd's requests name it.
func (t *Tenant) RangeEnd() []byte {
	if end := t.End(); end != nil {
		return end
	}
	return []byte{0}
}

// Covers reports whether an interval, as etcd names it, has no key outside the tenant's prefix.
func (t *Tenant) Covers(key, rangeEnd []byte) bool {
	if !bytes.HasPrefix(key, t.Prefix) {
		return false
	}
	if len(rangeEnd) == 0 {
		return true
	}
	end := t.End()
	return end == nil || !bytes.Equal(rangeEnd, []byte{0}) && bytes.Compare(rangeEnd, end) <= 0
}

// TenantSet is an immutable set of tenants whose prefixes do not overlap. nil is the empty set.
type TenantSet struct{ byPrefix, byID []*Tenant }

// NewTenantSet returns the set of some tenants, which must not change any more.
func NewTenantSet(tenants []*Tenant) *TenantSet {
	if len(tenants) == 0 {
		return nil
	}
	s := &TenantSet{slices.Clone(tenants), slices.Clone(tenants)}
	slices.SortFunc(s.byPrefix, func(a, b *Tenant) int { return bytes.Compare(a.Prefix, b.Prefix) })
	slices.SortFunc(s.byID, func(a, b *Tenant) int { return cmp.Compare(a.Id, b.Id) })
	return s
}

// All returns the tenants by prefix. The caller must not change them.
func (s *TenantSet) All() []*Tenant {
	if s == nil {
		return nil
	}
	return slices.Clip(s.byPrefix)
}

// Len returns the number of tenants.
func (s *TenantSet) Len() int { return len(s.All()) }

// ByID returns a tenant, or nil.
func (s *TenantSet) ByID(id uint64) *Tenant {
	if s == nil || id == 0 {
		return nil
	}
	if at, found := slices.BinarySearchFunc(s.byID, id, func(t *Tenant, id uint64) int { return cmp.Compare(t.Id, id) }); found {
		return s.byID[at]
	}
	return nil
}

// ByName returns a tenant, or nil. It visits all.
func (s *TenantSet) ByName(name string) *Tenant {
	if at := slices.IndexFunc(s.All(), func(t *Tenant) bool { return t.Name == name }); at >= 0 {
		return s.byPrefix[at]
	}
	return nil
}

// OfLease returns the tenant whose block holds a lease id, or nil.
func (s *TenantSet) OfLease(lease int64) *Tenant { return s.ByID(LeaseBlock(lease)) }

// Overlapping returns the tenants that have keys in [start, end), by prefix. An empty end is that of
// the keyspace.
func (s *TenantSet) Overlapping(start, end []byte) []*Tenant {
	all := s.All()
	all = all[sort.Search(len(all), func(i int) bool {
		return bytes.Compare(all[i].Prefix, start) > 0 || bytes.HasPrefix(start, all[i].Prefix)
	}):]
	if len(end) == 0 {
		return all
	}
	return all[:sort.Search(len(all), func(i int) bool { return bytes.Compare(all[i].Prefix, end) >= 0 })]
}

// Conflict returns the reason why the set has no place for a new tenant, or nil.
func (s *TenantSet) Conflict(t *Tenant) error {
	var message string
	switch others := s.Overlapping(t.Prefix, t.End()); {
	case s.ByName(t.Name) != nil:
		message = fmt.Sprintf("tenant %q exists already", t.Name)
	case len(others) > 0:
		message = fmt.Sprintf("prefix %q overlaps %q of tenant %q", t.Prefix, others[0].Prefix, others[0].Name)
	case s.Len() >= MaxTenants:
		message = fmt.Sprintf("a cluster can have at most %d tenants", MaxTenants)
	default:
		return nil
	}
	return &AuthError{Refusal: AuthRefusal_AUTH_REFUSAL_TENANT_CONFLICT, Message: message}
}
