package admin

import (
	"context"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Follower carries out the calls of adminpb.Follow and adminpb.Preflight for a caller who is root.
type Follower interface {
	Start(context.Context, *adminpb.StartFollowingRequest) (*adminpb.FollowStatus, error)
	Promote(context.Context, *adminpb.PromoteRequest) (*adminpb.FollowStatus, error)
	Stop(context.Context) (*adminpb.FollowStatus, error)
	Fence(context.Context, *adminpb.FenceRequest) (*adminpb.FollowStatus, error)
	// Status needs no quorum.
	Status(context.Context) (*adminpb.FollowStatus, error)
	Check(context.Context, *adminpb.CheckFollowingRequest) (*adminpb.CheckFollowingResponse, error)
	// ForTenant returns the Follower of a tenant's move.
	ForTenant(*adminpb.MoveRequest) Follower
}

// followService lets root control the following of another cluster.
type followService struct {
	access   Access
	follower Follower
}

func asRoot[T any](ctx context.Context, access Access, call func() (*T, error)) (*T, error) {
	if err := access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	result, err := call()
	return result, access.Status(err)
}

// StartFollowing makes the cluster a follower.
func (s *followService) StartFollowing(ctx context.Context, r *adminpb.StartFollowingRequest) (*adminpb.FollowStatus, error) {
	return asRoot(ctx, s.access, func() (*adminpb.FollowStatus, error) { return s.follower.Start(ctx, r) })
}

// GetFollowStatus returns the phase, the lag and the last promotion.
func (s *followService) GetFollowStatus(ctx context.Context, _ *adminpb.GetFollowStatusRequest) (*adminpb.FollowStatus, error) {
	return asRoot(ctx, s.access, func() (*adminpb.FollowStatus, error) { return s.follower.Status(ctx) })
}

// Promote begins to make a follower writable.
func (s *followService) Promote(ctx context.Context, r *adminpb.PromoteRequest) (*adminpb.FollowStatus, error) {
	return asRoot(ctx, s.access, func() (*adminpb.FollowStatus, error) { return s.follower.Promote(ctx, r) })
}

// StopFollowing leaves a read-only copy.
func (s *followService) StopFollowing(ctx context.Context, _ *adminpb.StopFollowingRequest) (*adminpb.FollowStatus, error) {
	return asRoot(ctx, s.access, func() (*adminpb.FollowStatus, error) { return s.follower.Stop(ctx) })
}

// Fence makes the cluster read-only, or releases a follower's fence.
func (s *followService) Fence(ctx context.Context, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	return asRoot(ctx, s.access, func() (*adminpb.FollowStatus, error) { return s.follower.Fence(ctx, r) })
}

// CheckFollowing reports what will break when clients move from a source to this cluster.
func (s *followService) CheckFollowing(ctx context.Context, r *adminpb.CheckFollowingRequest) (*adminpb.CheckFollowingResponse, error) {
	return asRoot(ctx, s.access, func() (*adminpb.CheckFollowingResponse, error) { return s.follower.Check(ctx, r) })
}
