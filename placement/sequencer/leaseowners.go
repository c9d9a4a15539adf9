package sequencer

import (
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// leaseOwners knows the user and the tenant of each lease, from the proposal of the grant to that of the revoke.
// Users are known by their ids, so a new user does not inherit the leases of a deleted namesake.
type leaseOwners struct {
	states

	owner   map[int64]uint64
	records tenancy.LeaseRecords
	// count and ofTenant count the leases that have a user, by user and by tenant.
	count, ofTenant map[uint64]int64
}

func newLeaseOwners(st states) leaseOwners {
	return leaseOwners{states: st, owner: map[int64]uint64{}, count: map[uint64]int64{}, ofTenant: map[uint64]int64{}}
}

// foreign reports whether a grant's id or tenant is not for its user (R15). So is that of a fenced tenant, whose
// server then finds the fence (R20).
func (o *leaseOwners) foreign(q *placementpb.LeaseGrant) bool {
	users := o.proposed.Auth()
	t := users.Tenants().ByID(q.Tenant)
	return q.Tenant == 0 && !users.MayGrant(q.User, q.Lease) || q.Tenant != 0 && (len(t.GetLeaseSecret()) == 0 || !grantsFor(users, q.User, t)) ||
		o.fenced(tenancy.LeaseOwner(q.Lease, q.Tenant))
}

// grantsFor reports whether a user may grant leases of a tenant, which may be nil.
func grantsFor(users *auth.State, user string, t *placementpb.Tenant) bool {
	return t != nil && users.MayGrant(user, t.LeaseBase()+1)
}

// admit returns the id of a user, 0 for nobody, and whether the user and its tenant may have
// another lease.
func (o *leaseOwners) admit(name string) (id uint64, ok bool) {
	if name == "" {
		return 0, true
	}
	user := o.proposed.Auth().User(name)
	if user == nil {
		return 0, true
	}
	if limit := o.proposed.Auth().Tenants().ByID(user.Tenant).GetLimit().GetLeases(); limit > 0 && o.ofTenant[user.Tenant] >= limit {
		return user.ID, false
	}
	limit := o.committed.Policy().LimitOf(name).GetLeases()
	return user.ID, limit == 0 || o.count[user.ID] < limit
}

func (o *leaseOwners) tenantOf(lease int64) uint64 {
	return tenancy.LeaseOwner(lease, o.records[lease])
}

// add takes a lease with its user and the tenant that it records. Either may be 0.
func (o *leaseOwners) add(lease int64, user, recorded uint64) {
	o.records.Set(lease, recorded)
	if user != 0 {
		o.owner[lease] = user
		o.count[user]++
		o.ofTenant[o.tenantOf(lease)]++
	}
}

func (o *leaseOwners) remove(lease int64) {
	if user, ok := o.owner[lease]; ok {
		delete(o.owner, lease)
		if o.count[user]--; o.count[user] == 0 {
			delete(o.count, user)
		}
		tenant := o.tenantOf(lease)
		if o.ofTenant[tenant]--; o.ofTenant[tenant] == 0 {
			delete(o.ofTenant, tenant)
		}
	}
	delete(o.records, lease)
}
