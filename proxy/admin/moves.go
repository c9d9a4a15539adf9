package admin

import (
	"cmp"
	"context"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// moveService lets root control the live moves of tenants into this cluster.
type moveService struct {
	access   Access
	follower Follower
}

// forTenant returns the service whose calls for followers concern the tenant that a request names (R19).
func (s *moveService) forTenant(r *adminpb.MoveRequest) *followService {
	return &followService{access: s.access, follower: s.follower.ForTenant(r)}
}

// StartMove makes a tenant follow a source.
func (s *moveService) StartMove(ctx context.Context, r *adminpb.MoveRequest) (*adminpb.FollowStatus, error) {
	return s.forTenant(r).StartFollowing(ctx, cmp.Or(r.Start, new(adminpb.StartFollowingRequest)))
}

// GetMoveStatus returns the phase, the lag and the last promotion.
func (s *moveService) GetMoveStatus(ctx context.Context, r *adminpb.MoveRequest) (*adminpb.FollowStatus, error) {
	return s.forTenant(r).GetFollowStatus(ctx, nil)
}

// PromoteMove begins to make the tenant the writer.
func (s *moveService) PromoteMove(ctx context.Context, r *adminpb.MoveRequest) (*adminpb.FollowStatus, error) {
	return s.forTenant(r).Promote(ctx, cmp.Or(r.Promote, new(adminpb.PromoteRequest)))
}

// StopMove leaves a closed tenant.
func (s *moveService) StopMove(ctx context.Context, r *adminpb.MoveRequest) (*adminpb.FollowStatus, error) {
	return s.forTenant(r).StopFollowing(ctx, nil)
}

// CheckMove reports what will break when clients move from a source to the tenant.
func (s *moveService) CheckMove(ctx context.Context, r *adminpb.MoveRequest) (*adminpb.CheckFollowingResponse, error) {
	return s.forTenant(r).CheckFollowing(ctx, &adminpb.CheckFollowingRequest{Start: r.Start})
}
