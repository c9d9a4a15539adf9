package sequencer

import (
	"cmp"
	"iter"
	"slices"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// authentication is who may do what, as proposed and as committed (R9).
//
// Changes are judged on the one. Permits are those of the other: a request that was
// checked before a change was committed, and gets its place in the order of revisions
// before that, comes before the change; and nodes know no other.
type authentication struct {
	states
	drafter   *drafter
	proposals *proposals
	speech    *speech
	changes   *changes

	bound interface {
		revisionReader
		passSource(*placementpb.TenantChange, *proposals) bool
	}
	leasing interface {
		tenants() iter.Seq[uint64]
		restartTenant(tenant uint64, fence bool)
	}
	moves interface {
		allows(*placementpb.TenantChange) error
		status(id, tenant uint64) *placementpb.FollowResult
	}

	newSecret func() []byte

	// barrier is the number of the newest proposal that changes it.
	barrier uint64
	// replaced numbers the newest committed replacement of the whole state (R14).
	replaced uint64
	// history has the committed changes of this term, for personal permits.
	history access.PermitHistory
}

// permits says whether a request may pass that was checked under the permit.
func (a *authentication) permits(p uint64) bool {
	return p == placementpb.Unchecked || a.history.Holds(p, a.committed.Auth().Permit())
}

// permitsAll is permits for all writes of a request.
func (a *authentication) permitsAll(g *placementpb.GrantRequest) bool {
	return a.permits(g.Permit) && !slices.ContainsFunc(g.OtherPermits, func(p uint64) bool { return !a.permits(p) })
}

// newestChange returns the barrier of an answer that depends on the proposed users, roles or tenants (I6).
func (a *authentication) newestChange() uint64 { return a.barrier }

// replacedAll notes that the change with the number has replaced the whole committed state (R14).
func (a *authentication) replacedAll(number uint64) {
	a.replaced = number
	a.history = access.PermitSince(a.committed.Auth().Revision())
}

// record notes whose personal permits a committed change makes stale. It has led from old to next.
func (a *authentication) record(change *placementpb.AuthChange, old, next *auth.State, rows auth.Rows) {
	revision := next.Revision()
	changed := func(users *auth.State, match func(*auth.User) bool) {
		users.Users(func(u *auth.User) {
			if match(u) {
				a.history.UserChanged(u.Name, revision)
			}
		})
	}
	if old.Enabled() != next.Enabled() {
		a.history = access.PermitSince(revision)
	}
	if old.Tenants().Len() != next.Tenants().Len() {
		a.history.TenantsChanged(revision)
	}
	for _, u := range rows.Users {
		a.history.UserChanged(u.Name, revision)
	}
	if c := change.GetTenant(); addsLeaseSecret(c) || isImportStep(c) { // both change what its users' requests mean
		if len(old.Tenants().ByName(c.Tenant.Name).GetLeaseSecret()) == 0 {
			a.history.TenantsChanged(revision) // from now on, a lease with any id may be the tenant's
		}
		changed(next, func(u *auth.User) bool { return u.Tenant == rows.Tenants[0].Id })
	}
	// A fence concerns all who can write a tenant's keys: its users, and those outside the tenants (R20).
	if t := fenceSwitched(change.GetTenant(), old, next); t != nil {
		changed(next, func(u *auth.User) bool { return u.Tenant == t.Id || u.Tenant == 0 })
	}
	if deleted := change.GetDeleteUser(); deleted != nil {
		a.history.UserChanged(deleted.Name, revision)
	}
	// A permission that is granted may replace a wider one.
	if role := cmp.Or(change.GetDeleteRole().GetName(), change.GetGrantPermission().GetRole(), change.GetRevokePermission().GetRole()); role != "" {
		changed(old, func(u *auth.User) bool { return u.Tenant == 0 && old.HasRole(u, role) })
	}
}
