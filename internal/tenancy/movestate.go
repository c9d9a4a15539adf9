package tenancy

import "github.com/hawser-kv/hawser/proto/placementpb"

// MoveStates has the follow states of tenants (R19), by id. They are immutable.
type MoveStates map[uint64]*placementpb.FollowState

// Apply takes a valid change. It returns the tenant whose state that replaces or drops, or 0, and the new state.
func (t MoveStates) Apply(change *placementpb.AuthChange) (tenant uint64, next *placementpb.FollowState) {
	c := change.GetTenant()
	switch tenant = c.GetTenant().GetId(); {
	case c.GetMove() != nil:
		t[tenant] = c.Move
	case c.GetAction() == placementpb.TenantChange_ACTION_FINISH_REMOVAL && t[tenant] != nil:
		delete(t, tenant)
	default:
		return 0, nil
	}
	return tenant, t[tenant]
}
