package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

var errVersionUnknown = status.Error(codes.Unavailable, "hawser: the cluster version is not known yet; try again when the cluster has a leader")

// UpgradeStatus returns the cluster version and what each member supports. It needs no quorum.
func (s *Service) UpgradeStatus(ctx context.Context, _ *adminpb.UpgradeStatusRequest) (*adminpb.UpgradeStatusResponse, error) {
	if _, err := s.checkViewer(ctx); err != nil {
		return nil, err
	}
	if s.ClusterVersion.Current() == 0 {
		return nil, errVersionUnknown
	}
	resp := &adminpb.UpgradeStatusResponse{
		ClusterVersion: uint32(s.ClusterVersion.Current()), TargetVersion: uint32(s.ClusterVersion.Supported()),
	}
	loads := s.loads(ctx)
	for _, m := range s.Members.List().GetNodes() {
		info := &adminpb.MemberVersion{NodeId: m.NodeId, Name: m.Name, Release: m.Version}
		if load := loads[m.NodeId]; load != nil {
			info.Alive = true
			info.MaxVersion = load.MaxVersion
			info.StoredVersion = load.StoredVersion
		}
		resp.Members = append(resp.Members, info)
	}
	return resp, nil
}

// FinishUpgrade raises the cluster version to the highest that this node supports.
func (s *Service) FinishUpgrade(ctx context.Context, _ *adminpb.FinishUpgradeRequest) (*adminpb.FinishUpgradeResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	before, err := s.UpgradeStatus(ctx, nil)
	if err != nil {
		return nil, err
	}
	if before.ClusterVersion < before.TargetVersion {
		// The sequencer checks this too, but it takes seconds to give up on a member that is down.
		if blockers := upgradeBlockers(before); len(blockers) > 0 {
			return nil, &placementpb.UpgradeError{Version: placementpb.Version(before.TargetVersion), Blockers: blockers}
		}
		if err := s.ClusterVersion.Raise(ctx); err != nil {
			return nil, s.Access.Status(err)
		}
	}
	return &adminpb.FinishUpgradeResponse{PreviousVersion: before.ClusterVersion, ClusterVersion: uint32(s.ClusterVersion.Current())}, nil
}

func upgradeBlockers(st *adminpb.UpgradeStatusResponse) (blockers []*placementpb.UpgradeBlocker) {
	for _, m := range st.Members {
		obstacle := placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE
		if !m.Alive {
			obstacle = placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_UNREACHABLE
		}
		if m.MaxVersion < st.TargetVersion {
			blockers = append(blockers, &placementpb.UpgradeBlocker{NodeId: m.NodeId, Name: m.Name, Obstacle: obstacle})
		}
	}
	return blockers
}
