package sequencer

import (
	"errors"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// policy is the quotas and limits. Changes are validated against the proposed ones, and nodes are
// told the committed ones. The sequencer enforces only the limit on leases.
type policy struct {
	proposed, committed *placementpb.Policy
	// changed numbers the newest committed change among all changes.
	changed uint64
}

// fill puts the policy into a cut if it changed after the number. A first cut omits an empty one.
func (p *policy) fill(cut *placementpb.Cut, after uint64) {
	if cut.First && len(p.committed.GetQuotas())+len(p.committed.GetLimits()) > 0 || !cut.First && p.changed > after {
		cut.Policy = p.committed
	}
}

// asked proposes an operator's change, if it is valid.
func (p *policy) asked(r *placementpb.PlacementRequest, users *authentication, proposals *proposals) *placementpb.PlacementResult {
	result := &placementpb.PlacementResult{Id: r.Id}
	if !users.permits(r.Permit) {
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
		return result
	}
	next, err := meta.ChangePolicy(p.proposed, r.Policy, users.proposed)
	if err != nil {
		result.Outcome, result.Message = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID, err.Error()
		if errors.As(err, new(meta.NotFoundError)) {
			result.Outcome = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND
		}
		return result
	}
	p.proposed = next
	proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Policy{Policy: r.Policy}}, proposal{})
	return result
}

// applied takes a committed change.
func (p *policy) applied(c *placementpb.PolicyChange, users *auth.State, changes *changes) {
	next, err := meta.ChangePolicy(p.committed, c, users)
	if err != nil {
		panic("sequencer: a change of policy was applied and is rejected: " + err.Error())
	}
	p.commit(next, changes)
}

// commit tells all nodes of a policy, unless they have it.
func (p *policy) commit(next *placementpb.Policy, changes *changes) {
	if next != p.committed {
		changes.elsewhere()
		p.committed, p.changed, changes.now = next, changes.newest, true
	}
}
