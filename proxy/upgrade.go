package proxy

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// VersionGate is the cluster version, which gates the formats that earlier releases cannot
// read. Safe for concurrent use.
type VersionGate interface {
	// Current returns the version as this node knows it, 0 if it does not know it yet.
	Current() placementpb.Version
	// Supported returns the highest version that this node supports.
	Supported() placementpb.Version
	// Raise raises the cluster to Supported. Errors are *placementpb.UpgradeError and those
	// of the router.
	Raise(ctx context.Context) error
}

var errVersionUnknown = status.Error(codes.Unavailable, "hawser: the cluster version is not known yet; try again when the cluster has a leader")

// UpgradeStatus returns the cluster version and what each member supports. It needs no quorum.
func (s *adminServer) UpgradeStatus(ctx context.Context, _ *adminpb.UpgradeStatusRequest) (*adminpb.UpgradeStatusResponse, error) {
	if _, err := s.guard.admin(ctx); err != nil {
		return nil, toGRPC(err)
	}
	if s.clusterVersion == nil || s.clusterVersion.Current() == 0 {
		return nil, errVersionUnknown
	}
	members, err := s.members.Members(ctx, false)
	if err != nil {
		return nil, toGRPC(err)
	}
	resp := &adminpb.UpgradeStatusResponse{
		ClusterVersion: uint32(s.clusterVersion.Current()), TargetVersion: uint32(s.clusterVersion.Supported()),
	}
	loads := s.loads(ctx)
	for _, m := range members {
		info := &adminpb.MemberVersion{NodeId: m.ID, Name: m.Name, Release: m.Version}
		if load := loads[m.ID]; load != nil {
			info.Alive = true
			info.MaxVersion = uint32(placementpb.VersionOf(load.MaxVersion))
			info.StoredVersion = uint32(placementpb.VersionOf(load.StoredVersion))
		}
		resp.Members = append(resp.Members, info)
	}
	return resp, nil
}

// FinishUpgrade raises the cluster version to the highest that this node supports.
func (s *adminServer) FinishUpgrade(ctx context.Context, _ *adminpb.FinishUpgradeRequest) (*adminpb.FinishUpgradeResponse, error) {
	before, err := s.UpgradeStatus(ctx, nil)
	if err != nil {
		return nil, err
	}
	if before.ClusterVersion < before.TargetVersion {
		// The sequencer checks this too, unless it is of an earlier release itself.
		if blockers := upgradeBlockers(before); len(blockers) > 0 {
			return nil, &placementpb.UpgradeError{Version: placementpb.Version(before.TargetVersion), Blockers: blockers}
		}
		if err := s.clusterVersion.Raise(ctx); err != nil {
			return nil, toGRPC(err)
		}
	}
	return &adminpb.FinishUpgradeResponse{PreviousVersion: before.ClusterVersion, ClusterVersion: uint32(s.clusterVersion.Current())}, nil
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

// downgradeError answers every action of etcd's Downgrade call with what is possible instead.
func downgradeError(v VersionGate) error {
	const prefix = "hawser: the Downgrade call is not supported: "
	if v == nil || v.Current() <= placementpb.Version1 || v.Current() < v.Supported() {
		return status.Error(codes.Unimplemented, prefix+"until the cluster version is raised, roll back by restarting one member "+
			"at a time with the earlier release; 'hawser upgrade status' shows which members can (see docs/upgrade.md)")
	}
	return status.Errorf(codes.Unimplemented, prefix+"the cluster version is %d and cannot be lowered, so releases that do not support it "+
		"can only run on data from before 'hawser upgrade finish' (see docs/upgrade.md)", v.Current())
}
