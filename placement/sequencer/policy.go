package sequencer

import (
	"errors"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// policy is the quotas and limits. The sequencer enforces only the limit on leases.
type policy struct {
	states
	drafter *drafter

	authentication interface{ permits(permit uint64) bool }
}

// asked proposes an operator's change, if it is valid.
func (p *policy) asked(r *placementpb.PlacementRequest) *placementpb.PlacementResult {
	result := &placementpb.PlacementResult{Id: r.Id}
	if !p.authentication.permits(r.Permit) {
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
		return result
	}
	if _, err := meta.ChangePolicy(p.proposed.Policy(), r.Policy, p.proposed.Auth()); err != nil {
		result.Outcome, result.Message = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID, err.Error()
		if errors.As(err, new(meta.NotFoundError)) {
			result.Outcome = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND
		}
		return result
	}
	p.drafter.change(&placementpb.MetaCommand_Policy{Policy: r.Policy})
	return result
}
