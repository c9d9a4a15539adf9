package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

var errVersionUnknown = status.Error(codes.Unavailable, "hawser: the cluster version is not known yet; try again when the cluster has a leader")

// upgradeService serves the calls about the cluster version.
type upgradeService struct {
	access  Access
	version ClusterVersion
	cluster loadSource
	members memberList
}

// UpgradeStatus returns the cluster version and what each member supports. It needs no quorum.
func (s *upgradeService) UpgradeStatus(ctx context.Context, _ *adminpb.UpgradeStatusRequest) (*adminpb.UpgradeStatusResponse, error) {
	if _, err := checkViewer(ctx, s.access); err != nil {
		return nil, err
	}
	if s.version.Current() == 0 {
		return nil, errVersionUnknown
	}
	resp := &adminpb.UpgradeStatusResponse{
		ClusterVersion: uint32(s.version.Current()), TargetVersion: uint32(placementpb.MaxVersion),
	}
	loads := askLoads(ctx, s.cluster)
	for _, m := range s.members.List().GetNodes() {
		load := loads[m.NodeId]
		resp.Members = append(resp.Members, &adminpb.MemberVersion{
			NodeId: m.NodeId, Name: m.Name, Release: m.Version, Alive: load != nil, MaxVersion: load.GetMaxVersion(), StoredVersion: load.GetStoredVersion(),
		})
	}
	return resp, nil
}

// FinishUpgrade finds nothing to raise: a cluster that serves has the only version that this release supports.
func (s *upgradeService) FinishUpgrade(ctx context.Context, _ *adminpb.FinishUpgradeRequest) (*adminpb.FinishUpgradeResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	version := uint32(s.version.Current())
	if version == 0 {
		return nil, errVersionUnknown
	}
	return &adminpb.FinishUpgradeResponse{PreviousVersion: version, ClusterVersion: version}, nil
}
