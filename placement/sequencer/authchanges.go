package sequencer

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// authChanges changes users, roles and tenants (R9, R15), and what depends on them in the other subjects.
type authChanges struct {
	*core
	users      *authentication
	policy     *policy
	compaction *compaction
	floors     *floors
	leasing    *leasing
	moves      *moves
}

// asked judges a change. The user's right to make it is judged here too, on all that was proposed, so one
// who has just lost the role root changes nothing any more. A request without a change gets the auth revision.
// An answer without an entry may rest on a change that is not committed (I6).
func (a *authChanges) asked(n *node, r *placementpb.AuthRequest) {
	result := &placementpb.AuthResult{Id: r.Id}
	answer := &placementpb.FromSequencer_Auth{Auth: result}
	if r.Change == nil { // a question, for which nobody needs a right
		result.Revision, result.AuthRevision, result.Enabled = a.bound.revision(), a.users.committed.Revision(), a.users.committed.Enabled()
		a.speech.answer(n, answer, 0)
		return
	}
	var refused *placementpb.AuthError
	switch change, next, err := a.judge(r); {
	case errors.As(err, &refused):
		result.Refused, result.Refusal, result.Message = true, refused.Refusal, refused.Message
		a.speech.answer(n, answer, a.users.barrier)
	case err != nil:
		panic(fmt.Sprintf("sequencer: change of authentication: %v", err))
	case next == a.users.proposed:
		result.Revision = a.bound.revision()
		a.speech.answer(n, answer, a.users.barrier)
	case !a.bound.passSource(change.GetTenant(), &a.proposals): // its node asks again
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_BUSY
		a.speech.refuse(n, answer, a.proposals.newest)
	default:
		a.propose(askerOf(n, r.Id), change, next)
	}
}

// judge returns the change to propose for a request, and the state after it.
func (a *authChanges) judge(r *placementpb.AuthRequest) (*placementpb.AuthChange, *auth.State, error) {
	users, c := a.users.proposed, r.Change.GetTenant()
	ownStep := (addsLeaseSecret(c) || tenancy.IsOwnDepartureStep(c)) && grantsFor(users, r.User, users.Tenants().ByID(c.Tenant.GetId()))
	if err := users.Admin(r.User); err != nil && !ownStep {
		return nil, nil, err
	}
	if err := a.moves.allows(c); err != nil {
		return nil, nil, err
	}
	return a.complete(r.Change)
}

// complete adds to a change what the sequencer decides, and returns it with the state after it.
func (a *authChanges) complete(asked *placementpb.AuthChange) (*placementpb.AuthChange, *auth.State, error) {
	change := &placementpb.AuthChange{Change: asked.Change, Personal: true, At: a.bound.revision()} // R15, R16
	if c := asked.GetTenant(); c != nil {
		change.Change = &placementpb.AuthChange_Tenant{Tenant: a.completeTenantChange(c)}
	}
	next, _, err := a.users.proposed.Apply(change)
	return change, next, err
}

// propose proposes a valid change. next is the state after it.
func (a *authChanges) propose(by asker, change *placementpb.AuthChange, next *auth.State) {
	a.moves.proposed.Apply(change)
	a.leasing.endImport(change.GetTenant())
	if t := fenceSwitched(change.GetTenant(), a.users.proposed, next); t != nil {
		a.leasing.restartTenant(t.Id)
	}
	a.users.proposed = next
	a.floors.proposed.AuthChanged(change)
	a.policy.proposed = meta.PolicyAfterAuth(a.policy.proposed, change)
	a.users.barrier = a.proposals.propose(&placementpb.MetaCommand_Auth{Auth: change}, func() { a.applied(by, change) })
}

// applied tells all nodes of a committed change, and then the one that asked (R9).
func (a *authChanges) applied(by asker, change *placementpb.AuthChange) {
	number := a.changes.publish()
	a.users.commit(change, number)
	a.floors.authCommitted(change, number)
	a.policy.dropLimits(meta.PolicyAfterAuth(a.policy.committed, change))
	if tenant, next := a.moves.committed.Apply(change); next != nil {
		a.speech.acknowledge(by, &placementpb.FromSequencer_Follow{Follow: a.moves.status(by.id, tenant)})
	} else {
		a.speech.acknowledge(by, &placementpb.FromSequencer_Auth{Auth: &placementpb.AuthResult{Id: by.id, Revision: a.bound.revision()}})
	}
}
