package sequencer

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// leaseCopies is what a follower may do to the leases, which it copies from its source (R14). leasing implements it.
// None of these methods proposes the change that it makes: the follower's own command carries that.
type leaseCopies interface {
	empty() bool
	has(id int64) bool
	describeAll(*placementpb.FollowResult)
	adopt(*placementpb.MetaLease) (changed bool)
	attach(id int64, x *ledger)
	drop(id int64)
	restart(clockRuns bool)
}

func (g *leasing) empty() bool { return g.table.Len() == 0 }

func (g *leasing) has(id int64) bool { return g.table.Get(id) != nil }

// describe puts leases into the answer to a follower's writer.
func (g *leasing) describe(r *placementpb.FollowResult, ids []int64) {
	r.LeaseIds, r.LeaseTenants = ids, g.owners.records.Column(ids)
	for _, id := range ids {
		r.LeaseTtls = append(r.LeaseTtls, g.table.Get(id).ttl)
	}
}

// describeAll is describe for all leases, ascending.
func (g *leasing) describeAll(r *placementpb.FollowResult) {
	g.describe(r, slices.Sorted(maps.Keys(g.table.all)))
}

// adopt creates a lease or gives it another TTL or tenant, and reports whether anything changed. The lease keeps its user.
func (g *leasing) adopt(l *placementpb.MetaLease) (changed bool) {
	old := g.table.Get(l.Lease)
	if old != nil && old.ttl == l.Ttl && g.owners.records[l.Lease] == l.Tenant {
		return false
	}
	user := g.owners.owner[l.Lease]
	g.owners.remove(l.Lease)
	g.owners.add(l.Lease, user, l.Tenant)
	g.table.Adopt(l.Lease, l.Ttl)
	return true
}

// attach notes that keys of the range may be attached to an existing lease.
func (g *leasing) attach(id int64, x *ledger) { x.record(g.table.Get(id)) }

// drop removes an existing lease, and leaves its keys alone.
func (g *leasing) drop(id int64) {
	g.table.Remove(g.table.Get(id))
	g.owners.remove(id)
}

// restart gives all leases their whole TTL, and ends the revokes that have not committed.
func (g *leasing) restart(clockRuns bool) {
	g.table.Restart(clockRuns)
	clear(g.closed)
	for _, id := range slices.Sorted(maps.Keys(g.renewals)) {
		g.reopen(id)
	}
}
