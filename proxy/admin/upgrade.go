package admin

import (
	"context"
	"fmt"
	"strings"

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

// FinishUpgrade raises the cluster version to the highest that this release supports.
func (s *upgradeService) FinishUpgrade(ctx context.Context, _ *adminpb.FinishUpgradeRequest) (*adminpb.FinishUpgradeResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	before := s.version.Current()
	if before == 0 {
		return nil, errVersionUnknown
	}
	if before < placementpb.MaxVersion {
		if err := s.raise(ctx); err != nil {
			return nil, err
		}
	}
	return &adminpb.FinishUpgradeResponse{PreviousVersion: uint32(before), ClusterVersion: uint32(placementpb.MaxVersion)}, nil
}

// raise returns once the cluster has the highest version, or says why it cannot.
func (s *upgradeService) raise(ctx context.Context) error {
	// The sequencer checks this too. But one of an earlier release names nobody, and none answers without a quorum.
	if blockers := upgradeBlockers(s.members.List(), askLoads(ctx, s.cluster)); len(blockers) > 0 {
		return blockedUpgradeError(blockers)
	}
	switch result, err := s.version.Raise(ctx); {
	case err != nil:
		return s.access.Status(err)
	case len(result.Blockers) > 0:
		return blockedUpgradeError(result.Blockers)
	case result.Refused:
		return cannotRaiseError("the sequencer runs an older release (upgrade its member)")
	}
	return nil
}

// upgradeBlockers returns the members that have not answered, or do not support the highest version.
func upgradeBlockers(members *placementpb.NodeList, loads map[uint64]*placementpb.NodeLoad) (blockers []*placementpb.UpgradeBlocker) {
	for _, m := range members.GetNodes() {
		blocker := &placementpb.UpgradeBlocker{NodeId: m.NodeId, Name: m.Name}
		switch load := loads[m.NodeId]; {
		case load == nil:
			blocker.Obstacle = placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_UNREACHABLE
		case placementpb.Version(load.MaxVersion) < placementpb.MaxVersion:
			blocker.Obstacle = placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE
		default:
			continue
		}
		blockers = append(blockers, blocker)
	}
	return blockers
}

// upgradeWarnings tells of a cluster version that can still rise. It is no problem, so that a rolling restart can wait for a healthy cluster.
func (v *clusterView) upgradeWarnings() (found problemList) {
	if v.version == 0 || v.version >= placementpb.MaxVersion {
		return nil
	}
	command, purpose := "hawser upgrade finish", "once you no longer need to roll back"
	if len(upgradeBlockers(v.nodes, v.loads)) > 0 {
		command, purpose = "hawser upgrade status", "to see which members are old or down"
	}
	found.add("upgrade-unfinished", command, "The cluster version is %d, so placement rules are not available yet. Run '%s' %s.", v.version, command, purpose)
	return found
}

var obstacleTexts = map[placementpb.UpgradeObstacle]string{
	placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE:  "runs an older release (upgrade it)",
	placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_UNREACHABLE:  "does not answer (start it, or remove it from the cluster)",
	placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_NOT_PREPARED: "has not updated its data directory (check its log and try again)",
}

// blockedUpgradeError names the servers that keep the cluster version from rising.
func blockedUpgradeError(blockers []*placementpb.UpgradeBlocker) error {
	reasons := make([]string, len(blockers))
	for i, b := range blockers {
		if id := placementpb.NodeID(b.NodeId); b.Proxy {
			reasons[i] = fmt.Sprintf("standalone proxy %s runs an older release (upgrade or stop it)", id)
		} else {
			reasons[i] = fmt.Sprintf("member %s (%q) %s", id, b.Name, obstacleTexts[b.Obstacle])
		}
	}
	return cannotRaiseError(strings.Join(reasons, "; "))
}

func cannotRaiseError(reason string) error {
	return status.Errorf(codes.FailedPrecondition, "hawser: cannot raise the cluster version to %d: %s", placementpb.MaxVersion, reason)
}
