package sequencer

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file changes users, roles and tenants (R9, R15).

// asked judges a change. The user's right to make it is judged here too, on all that was proposed, so one
// who has just lost the role root changes nothing any more. A request without a change gets the auth revision.
// An answer without an entry may rest on a change that is not committed (I6).
func (a *authentication) asked(n *node, r *placementpb.AuthRequest) {
	result := &placementpb.AuthResult{Id: r.Id}
	answer := &placementpb.FromSequencer_Auth{Auth: result}
	if r.Change == nil { // a question, for which nobody needs a right
		result.Revision, result.AuthRevision, result.Enabled = a.bound.revision(), a.committed.Auth().Revision(), a.committed.Auth().Enabled()
		a.speech.answer(n, answer, 0)
		return
	}
	var refused *placementpb.AuthError
	switch c, err := a.judge(r); {
	case errors.As(err, &refused):
		result.Refused, result.Refusal, result.Message = true, refused.Refusal, refused.Message
		a.speech.answer(n, answer, a.barrier)
	case err != nil:
		panic(fmt.Sprintf("sequencer: change of authentication: %v", err))
	case c.next == a.proposed.Auth():
		result.Revision = a.bound.revision()
		a.speech.answer(n, answer, a.barrier)
	case !a.bound.passSource(c.GetTenant(), a.proposals): // its node asks again
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_BUSY
		a.speech.refuse(n, answer, a.proposals.newest)
	default:
		a.propose(askerOf(n, r.Id), c)
	}
}

// judgedChange is a valid change, with the state after it and the rows that differ.
type judgedChange struct {
	*placementpb.AuthChange
	next *auth.State
	rows auth.Rows
}

// judge returns the change to propose for a request.
func (a *authentication) judge(r *placementpb.AuthRequest) (judgedChange, error) {
	users, c := a.proposed.Auth(), r.Change.GetTenant()
	ownStep := (addsLeaseSecret(c) || tenancy.IsOwnDepartureStep(c)) && grantsFor(users, r.User, users.Tenants().ByID(c.Tenant.GetId()))
	if err := users.Admin(r.User); err != nil && !ownStep {
		return judgedChange{}, err
	}
	if err := a.moves.allows(c); err != nil {
		return judgedChange{}, err
	}
	return a.complete(r.Change)
}

// complete adds to a change what the sequencer decides, and tries it on the proposed state.
func (a *authentication) complete(asked *placementpb.AuthChange) (judgedChange, error) {
	change := &placementpb.AuthChange{Change: asked.Change, Personal: true, At: a.bound.revision()} // R15, R16
	if c := asked.GetTenant(); c != nil {
		change.Change = &placementpb.AuthChange_Tenant{Tenant: a.completeTenantChange(c)}
	}
	next, rows, err := a.proposed.Auth().Apply(change)
	return judgedChange{change, next, rows}, err
}

// propose proposes a valid change. All nodes are told of its commit, and then the one that asked (R9).
func (a *authentication) propose(by asker, c judgedChange) {
	old, tenant := a.proposed.Auth(), c.GetTenant()
	if tenant.GetAction() == placementpb.TenantChange_ACTION_END_IMPORT { // R18
		a.leasing.restartTenant(old.Tenants().ByName(tenant.Tenant.Name).Id, false)
	}
	if t := fenceSwitched(tenant, old, c.next); t != nil {
		a.leasing.restartTenant(t.Id, true)
	}
	a.barrier = a.drafter.change(&placementpb.MetaCommand_Auth{Auth: c.AuthChange}, func() {
		a.record(c.AuthChange, old, c.next, c.rows)
		a.changes.auth.add(a.changes.newest, c.AuthChange)
		if left := tenant.GetFloor(); left != nil {
			a.changes.floors.add(a.changes.newest, left)
		}
		if tenant.GetMove() != nil {
			a.speech.acknowledge(by, &placementpb.FromSequencer_Follow{Follow: a.moves.status(by.id, tenant.GetTenant().GetId())})
		} else {
			a.speech.acknowledge(by, &placementpb.FromSequencer_Auth{Auth: &placementpb.AuthResult{Id: by.id, Revision: a.bound.revision()}})
		}
	})
}
