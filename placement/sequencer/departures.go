package sequencer

import (
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the sequencer's part in a tenant's fence (R20).

// fenceSwitched returns the tenant whose fence a valid change sets or lifts, or nil.
func fenceSwitched(c *placementpb.TenantChange, old, next *auth.State) *placementpb.Tenant {
	if !tenancy.IsDepartureStep(c) {
		return nil
	}
	if t := next.Tenants().ByName(c.Tenant.Name); tenancy.Fenced(t) != tenancy.Fenced(old.Tenants().ByID(t.Id)) {
		return t
	}
	return nil
}

// recordFence makes stale the permits of all who can write a tenant's keys: its users, and those outside the tenants.
func (a *authentication) recordFence(t *placementpb.Tenant, next *auth.State) {
	next.Users(func(u *auth.User) {
		if u.Tenant == t.Id || u.Tenant == 0 {
			a.history.UserChanged(u.Name, next.Revision())
		}
	})
}

// fenced reports whether a tenant's fence is proposed, and its end is not.
func (o *leaseOwners) fenced(tenant uint64) bool {
	return tenancy.Fenced(o.proposed.Auth().Tenants().ByID(tenant))
}

// spared reports whether a lease must not expire, because nobody can renew it.
func (o *leaseOwners) spared(id int64) bool { return o.loading(id) || o.fenced(o.tenantOf(id)) }

// restartTenant gives a tenant's leases their whole TTL. That includes the expired ones, whose revokes carry no
// permit, and so would pass a fence.
func (g *leasing) restartTenant(tenant uint64) {
	for _, id := range g.ofTenant(tenant) {
		if l := g.table.Get(id); l.Expired() {
			g.table.Adopt(id, l.ttl)
			g.note(LeaseNote{ID: id})
			g.reopen(id)
		} else if g.table.Renew(l) {
			g.note(LeaseNote{ID: id})
		}
	}
}
