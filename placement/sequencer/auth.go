package sequencer

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/access/permit"
	"github.com/hawser-kv/hawser/internal/tenancy/departure"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/meta"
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
	// recent are the committed changes that some node's newest cut may lack.
	recent []authChange
	// replaced numbers the newest committed replacement of the whole state (R14).
	replaced uint64
	// history has the committed changes of this term, for personal permits.
	history permit.History
}

// authChange is a committed change, by its number among all changes.
type authChange struct {
	number uint64
	change *placementpb.AuthChange
}

func newAuthentication(s *auth.State) authentication {
	return authentication{proposed: s, committed: s, history: permit.Since(s.Revision())}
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
		a.history = permit.Since(revision)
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
	a.recent = append(a.recent, authChange{number, change})
}

// replace takes a whole state that was proposed, the number-th of all changes.
func (a *authentication) replace(all *placementpb.AuthSnapshot, number uint64) {
	next, err := auth.FromSnapshot(all)
	if err != nil {
		panic(fmt.Sprintf("sequencer: an auth state was applied and is rejected: %v", err))
	}
	a.committed, a.replaced, a.history = next, number, permit.Since(next.Revision())
}

// fill puts into the cut what changed after the number.
func (a *authentication) fill(cut *placementpb.Cut, after uint64) {
	if a.replaced > after {
		cut.Auth = a.committed.Snapshot()
		return
	}
	for _, c := range a.recent {
		if c.number > after {
			cut.AuthChanges = append(cut.AuthChanges, c.change)
		}
	}
}

// forget drops the changes that no node's newest cut lacks.
func (a *authentication) forget(sent uint64) {
	for len(a.recent) > 0 && a.recent[0].number <= sent {
		a.recent[0] = authChange{}
		a.recent = a.recent[1:]
	}
}

// changeAuth changes authentication (R9). The user's right to do so is judged here,
// like the change itself, on all that was proposed: so one who has just lost the
// role root changes nothing any more. Without a change it answers with the auth revision.
func (s *Sequencer) changeAuth(n *node, r *placementpb.AuthRequest) {
	a := &s.authentication
	if r.Change == nil { // a question, for which nobody needs a right
		s.speech.authResult(n, &placementpb.AuthResult{
			Id: r.Id, Revision: s.bound.revision(), AuthRevision: a.committed.Revision(), Enabled: a.committed.Enabled(),
		}, s.speech.rounds.needed(), 0)
		return
	}
	next := a.proposed
	err := a.proposed.Admin(r.User)
	if c := r.Change.GetTenant(); (addsLeaseSecret(c) || departure.IsOwnStep(c)) && grantsFor(a.proposed, r.User, a.proposed.Tenants().ByID(c.Tenant.GetId())) {
		err = nil
	}
	if err == nil {
		err = s.moves.allows(r.Change.GetTenant())
	}
	if err == nil && r.Change.GetTenant() != nil {
		r.Change, err = s.completeTenantChange(r.Change.GetTenant())
	}
	if err == nil {
		r.Change = &placementpb.AuthChange{Change: r.Change.Change, At: s.bound.revision()} // R16
		// A cluster without tenants logs nothing new.
		r.Change.Personal = a.proposed.Tenants().Len() > 0 || r.Change.GetTenant() != nil
		next, _, err = a.proposed.Apply(r.Change)
	}
	switch {
	case err != nil:
		var refused *placementpb.AuthError
		if !errors.As(err, &refused) {
			panic(fmt.Sprintf("sequencer: change of authentication: %v", err))
		}
		// It must come from an S that still leads, and may rest on a change that is
		// not committed (I6).
		s.speech.authResult(n, &placementpb.AuthResult{Id: r.Id, Refused: true, Refusal: refused.Refusal, Message: refused.Message}, s.speech.rounds.needed(), a.barrier)
	case next == a.proposed:
		s.speech.authResult(n, &placementpb.AuthResult{Id: r.Id, Revision: s.bound.revision()}, s.speech.rounds.needed(), a.barrier)
	case !s.bound.passSource(r.Change.GetTenant(), &s.proposals): // its node asks again
		s.speech.authResult(n, &placementpb.AuthResult{Id: r.Id, Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_BUSY}, 0, s.proposals.newest)
	default:
		proposeAuth(s, n, r, next)
	}
}

// proposeAuth proposes the valid change of a request. next is the state after it.
func proposeAuth(s *Sequencer, n *node, r *placementpb.AuthRequest, next *auth.State) {
	a := &s.authentication
	s.moves.proposed.Apply(r.Change)
	s.leasing.endImport(r.Change.GetTenant())
	if t := fenceSwitched(r.Change.GetTenant(), a.proposed, next); t != nil {
		s.leasing.restartTenant(t.Id)
	}
	a.proposed = next
	s.floors.proposed.AuthChanged(r.Change)
	s.policy.proposed = meta.PolicyAfterAuth(s.policy.proposed, r.Change)
	a.barrier = s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Auth{Auth: r.Change}},
		proposal{node: n, session: n.session, request: r.Id})
}
