// Package tenant translates between what a tenant's user sees and what the cluster stores (R15): keys gain and lose the
// tenant's prefix, and lease ids pass through its mapping. It must never change a key-value that others share, or
// decide a permission: the guard checks each translated request again.
package tenant

import (
	"bytes"
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ErrForeignKey withholds a response that has a key outside the tenant. Only a bug causes it.
var ErrForeignKey = errors.New("tenant: the response has a key of another tenant")

// Space is the keys and leases of a tenant. The zero value is the whole cluster, and translates nothing.
type Space struct{ t *placementpb.Tenant }

// Of returns the space of a tenant, which may be nil.
func Of(t *placementpb.Tenant) Space { return Space{t} }

// Tenant returns the tenant, or nil.
func (s Space) Tenant() *placementpb.Tenant { return s.t }

// ID returns the tenant's id, or 0.
func (s Space) ID() uint64 { return s.t.GetId() }

// storedKey leaves an empty key empty, so that it stays invalid.
func (s Space) storedKey(key []byte) []byte {
	if len(key) == 0 {
		return nil
	}
	return slices.Concat(s.t.Prefix, key)
}

// storedInterval translates an interval as etcd names it. The end of the keyspace becomes that of the prefix.
func (s Space) storedInterval(key, rangeEnd []byte) (_, _ []byte) {
	if !bytes.Equal(rangeEnd, []byte{0}) {
		return s.storedKey(key), s.storedKey(rangeEnd)
	}
	if end := s.t.End(); end != nil {
		rangeEnd = end
	}
	return s.storedKey(key), rangeEnd
}

// Key returns a stored key as the tenant sees it. The prefix itself is not one of its keys.
func (s Space) Key(stored []byte) (key []byte, ok bool) {
	key, ok = bytes.CutPrefix(stored, s.t.GetPrefix())
	return key, ok && len(key) > 0
}

// Keys returns those of the stored keys that the tenant sees.
func (s Space) Keys(stored [][]byte) (keys [][]byte) {
	if s.t == nil {
		return stored
	}
	for _, k := range stored {
		if key, ok := s.Key(k); ok {
			keys = append(keys, key)
		}
	}
	return keys
}

// IsLeaseID reports whether a tenant can use the id without a lease secret.
func IsLeaseID(id int64) bool { return id > 0 && id < placementpb.TenantLeaseIDs }

// StoredLease returns the stored id for one that a request names. 0 stays 0. A tenant without a secret has no
// lease with a wide id, so that becomes one that no lease has.
func (s Space) StoredLease(id int64) int64 {
	switch {
	case s.t == nil:
		return id
	case leaseid.WideLeases(id) && len(s.t.LeaseSecret) == 0:
		return s.t.LeaseBase()
	}
	return tenancy.LeaseMappingOf(s.t).Stored(id)
}

// Lease returns a stored lease id as the tenant sees it. A key can have a foreign lease, from root or from before
// the tenant. That shows as an id which none of the tenant's leases has.
func (s Space) Lease(stored int64) int64 {
	if s.t == nil {
		return stored
	}
	return tenancy.LeaseMappingOf(s.t).Seen(stored)
}

// TranslatesLike reports whether a request that was translated for one space is also right for the other.
func (s Space) TranslatesLike(other Space) bool {
	return s.ID() == other.ID() && s.t.GetCreated() == other.t.GetCreated() && bytes.Equal(s.t.GetLeaseSecret(), other.t.GetLeaseSecret())
}
