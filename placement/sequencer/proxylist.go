package sequencer

import "github.com/hawser-kv/hawser/proto/placementpb"

// proxyList is the standalone proxies that the cluster knows. It has nothing to do with their sessions.
type proxyList struct {
	states
	drafter *drafter
	changes *changes

	authentication interface{ permits(permit uint64) bool }
}

// asked proposes a change by a proxy or an operator, if it is valid.
func (l *proxyList) asked(r *placementpb.PlacementRequest) *placementpb.PlacementResult {
	result := &placementpb.PlacementResult{Id: r.Id}
	if !l.authentication.permits(r.Permit) {
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
		return result
	}
	if err := l.proposed.CheckProxyChange(r.Proxies); err != nil {
		result.Outcome, result.Message = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID, err.Error()
		return result
	}
	change := r.Proxies
	l.drafter.change(&placementpb.MetaCommand_Proxies{Proxies: change}, func() { l.changes.proxies.add(l.changes.newest, change) })
	return result
}
