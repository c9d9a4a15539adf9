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

// fenced reports whether a tenant's fence is proposed, and its end is not.
func (s *states) fenced(tenant uint64) bool {
	return tenancy.Fenced(s.proposed.Auth().Tenants().ByID(tenant))
}

// spared reports whether a lease must not expire, because nobody can renew it.
func (o *leaseOwners) spared(id int64) bool { return o.loading(id) || o.fenced(o.tenantOf(id)) }

// restartTenant gives a tenant's leases their whole TTL. At a fence that includes the expired ones, whose revokes
// carry no permit, and so would pass it.
func (g *leasing) restartTenant(tenant uint64, fence bool) {
	for _, id := range g.ofTenant(tenant) {
		switch l := g.table.Get(id); {
		case l.Expired() && fence:
			g.table.Adopt(id, l.ttl)
			g.note(LeaseNote{ID: id})
			g.reopen(id)
		case !l.Expired() && g.table.Renew(l):
			g.note(LeaseNote{ID: id})
		}
	}
}
