package sequencer

import (
	"cmp"
	"fmt"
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
	proposed, committed *auth.State
	// barrier is the number of the newest proposal that changes it.
	barrier uint64
	recent  unsent[*placementpb.AuthChange]
	// replaced numbers the newest committed replacement of the whole state (R14).
	replaced uint64
	// history has the committed changes of this term, for personal permits.
	history access.PermitHistory
}

func newAuthentication(s *auth.State) authentication {
	return authentication{proposed: s, committed: s, history: access.PermitSince(s.Revision())}
}

// permits says whether a request may pass that was checked under the permit.
func (a *authentication) permits(p uint64) bool {
	return p == placementpb.Unchecked || a.history.Holds(p, a.committed.Permit())
}

// permitsAll is permits for all writes of a request.
func (a *authentication) permitsAll(g *placementpb.GrantRequest) bool {
	return a.permits(g.Permit) && !slices.ContainsFunc(g.OtherPermits, func(p uint64) bool { return !a.permits(p) })
}

// record notes whose personal permits a change makes stale. next is the state after it.
func (a *authentication) record(change *placementpb.AuthChange, next *auth.State, rows auth.Rows) {
	old, revision := a.committed, next.Revision()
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
		next.Users(func(u *auth.User) {
			if u.Tenant == rows.Tenants[0].Id {
				a.history.UserChanged(u.Name, revision)
			}
		})
	}
	if t := fenceSwitched(change.GetTenant(), old, next); t != nil {
		a.recordFence(t, next)
	}
	if deleted := change.GetDeleteUser(); deleted != nil {
		a.history.UserChanged(deleted.Name, revision)
	}
	// A permission that is granted may replace a wider one.
	if role := cmp.Or(change.GetDeleteRole().GetName(), change.GetGrantPermission().GetRole(), change.GetRevokePermission().GetRole()); role != "" {
		old.Users(func(u *auth.User) {
			if u.Tenant == 0 && old.HasRole(u, role) {
				a.history.UserChanged(u.Name, revision)
			}
		})
	}
}

// commit takes a change that was proposed, the number-th of all changes.
func (a *authentication) commit(change *placementpb.AuthChange, number uint64) {
	next, rows, err := a.committed.Apply(change)
	if err != nil {
		panic(fmt.Sprintf("sequencer: change of authentication was applied and is refused: %v", err))
	}
	a.record(change, next, rows)
	a.committed = next
	a.recent.add(number, change)
}

// replace takes a whole state that was proposed, the number-th of all changes.
func (a *authentication) replace(all *placementpb.AuthSnapshot, number uint64) {
	next, err := auth.FromSnapshot(all)
	if err != nil {
		panic(fmt.Sprintf("sequencer: an auth state was applied and is rejected: %v", err))
	}
	a.committed, a.replaced, a.history = next, number, access.PermitSince(next.Revision())
}

// fill puts the whole state into a first cut, and into another what changed after the number.
func (a *authentication) fill(cut *placementpb.Cut, after uint64) {
	if cut.First || a.replaced > after {
		cut.Auth = a.committed.Snapshot()
		return
	}
	cut.AuthChanges = a.recent.after(after)
}
