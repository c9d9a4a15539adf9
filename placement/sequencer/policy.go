package sequencer

import (
	"errors"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// policy is the quotas and limits. The sequencer enforces only the limit on leases.
type policy struct {
	*core
	replicated[*placementpb.Policy]
	users *authentication
}

// fill puts the policy into a cut if it changed after the number. A first cut omits an empty one.
func (p *policy) fill(cut *placementpb.Cut, after uint64) {
	if cut.First && len(p.committed.GetQuotas())+len(p.committed.GetLimits()) > 0 || !cut.First && p.changed > after {
		cut.Policy = p.committed
	}
}

// asked proposes an operator's change, if it is valid.
func (p *policy) asked(r *placementpb.PlacementRequest) *placementpb.PlacementResult {
	result := &placementpb.PlacementResult{Id: r.Id}
	if !p.users.permits(r.Permit) {
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
		return result
	}
	next, err := meta.ChangePolicy(p.proposed, r.Policy, p.users.proposed)
	if err != nil {
		result.Outcome, result.Message = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID, err.Error()
		if errors.As(err, new(meta.NotFoundError)) {
			result.Outcome = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND
		}
		return result
	}
	p.proposed = next
	p.proposals.propose(&placementpb.MetaCommand_Policy{Policy: r.Policy}, func() { p.commit(next, &p.changes) })
	return result
}

// dropLimits takes the committed policy after users were deleted, and tells all nodes if it has changed.
func (p *policy) dropLimits(next *placementpb.Policy) {
	if next != p.committed {
		p.commit(next, &p.changes)
	}
}
