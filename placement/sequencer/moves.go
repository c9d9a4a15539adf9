package sequencer

import (
	"bytes"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// moves is the rules of tenants that follow a source (R19). A tenant has a follow state as a cluster does, and
// its move is open in every mode but NONE. Each change of the state is a change of the tenant.
type moves struct {
	states
	proposals *proposals
	speech    *speech
	bound     revisionReader

	authentication interface {
		complete(*placementpb.AuthChange) (judgedChange, error)
		propose(asker, judgedChange)
	}
	following interface{ readOnly() bool }
	leasing   interface {
		ofTenant(tenant uint64) []int64
		describe(r *placementpb.FollowResult, ids []int64)
	}
}

// status has the source's revision, as far as the tenant is known to have it.
func (m *moves) status(id, tenant uint64) *placementpb.FollowResult {
	state := m.committed.Moves[tenant]
	return &placementpb.FollowResult{Id: id, State: state, Revision: max(state.GetCopied(), 1)}
}

// asked judges a request that names a tenant. None is judged while a change of its state is undecided.
func (m *moves) asked(n *node, r *placementpb.FollowRequest) {
	old, result := m.committed.Moves[r.Tenant], m.status(r.Id, r.Tenant)
	switch by := r.Change.GetState().GetChangeId(); {
	case !proto.Equal(m.proposed.Moves[r.Tenant], old):
		m.speech.tell(n, followRefusal(r.Id, placementpb.RefusalReason_REFUSAL_REASON_BUSY))
		return
	case r.ListLeases:
		m.leasing.describe(result, m.leasing.ofTenant(r.Tenant))
	case r.Change == nil, len(by) > 0 && bytes.Equal(by, old.GetChangeId()): // a read, or a repeat
		m.speech.answerFollow(n, result, 0)
		return
	default:
		if result.Reason = m.changeState(n, r); result.Reason == 0 {
			return
		}
		result.Refused = true
	}
	m.speech.answerFollow(n, result, m.proposals.newest)
}

// changeState proposes the next state, or returns why not. The same entry begins the tenant's import at a start, and ends
// it at a promotion.
func (m *moves) changeState(n *node, r *placementpb.FollowRequest) placementpb.RefusalReason {
	old, next := m.committed.Moves[r.Tenant], proto.CloneOf(r.Change.State)
	t := m.proposed.Auth().Tenants().ByID(r.Tenant)
	switch {
	case t == nil || next == nil || len(next.Detail) > placementpb.MaxFollowDetailBytes, m.following.readOnly():
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case next.Version != old.GetVersion():
		return placementpb.RefusalReason_REFUSAL_REASON_FOLLOW_CONFLICT
	}
	if next.Tenant, next.Version = t.Id, next.Version+1; r.Change.TakeOver {
		next.Writer = next.Version
	}
	c := &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_RECORD_MOVE, Tenant: &placementpb.Tenant{Id: t.Id, Name: t.Name}, Move: next}
	c.Tenant.Cutover, next.Cutover = next.Cutover, nil
	forced := r.Change.Bump > 0
	switch {
	case forced && (next.ReadOnly() || !old.ReadOnly()):
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case !old.ReadOnly() && next.ReadOnly():
		c.Action, c.NextAttempt, next.BumpedTo = placementpb.TenantChange_ACTION_BEGIN_IMPORT, next.Version, 0
	case forced, old.GetMode() == placementpb.FollowMode_FOLLOW_MODE_PROMOTING && !next.ReadOnly():
		c.Action, c.Tenant.Import = placementpb.TenantChange_ACTION_END_IMPORT, &placementpb.TenantImport{Attempt: old.Writer}
		next.BumpedTo = m.bound.revision()
	}
	change, err := m.authentication.complete(&placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: c}})
	if err != nil {
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	}
	m.authentication.propose(askerOf(n, r.Id), change)
	return 0
}

// allows keeps the import of an open move to the move's writer, and the tenant from being removed.
func (m *moves) allows(c *placementpb.TenantChange) error {
	t := m.proposed.Auth().Tenants().ByName(c.GetTenant().GetName())
	state, attempt := m.proposed.Moves[t.GetId()], uint64(0)
	switch c.GetAction() {
	case placementpb.TenantChange_ACTION_BEGIN_IMPORT:
		attempt = c.NextAttempt
	case placementpb.TenantChange_ACTION_LOAD_IMPORT:
		attempt = c.Tenant.GetImport().GetAttempt()
	case placementpb.TenantChange_ACTION_END_IMPORT, placementpb.TenantChange_ACTION_BEGIN_REMOVAL:
	default:
		return nil
	}
	if !state.ReadOnly() || attempt != 0 && attempt == state.Writer {
		return nil
	}
	return &placementpb.AuthError{
		Refusal: placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_CONFLICT,
		Message: fmt.Sprintf("tenant %q follows a source; end that with `hawser tenant promote` or `hawser tenant abandon`", t.Name),
	}
}
