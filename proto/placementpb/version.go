package placementpb

import (
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Version is a cluster version. It says which formats the members may write, and never falls.
type Version uint32

const (
	// Version1 is the version of a cluster that has none on record.
	Version1 Version = 1
	// Version2 allows membership changes, and signs simple tokens with a cluster secret.
	Version2 Version = 2
	// Version3 allows the protocol rules that save round trips: grants without a confirmation
	// round, and transactions that latch all their ranges at once. It also allows compressed values.
	Version3 Version = 3
	// Version4 allows tenants, the setting that turns fast ranges off, and the mark of an urgent snapshot.
	Version4 Version = 4
	// Version5 lets each tenant's compaction remove its history.
	Version5 Version = 5
	// Version6 allows the formats and protocol rules of release 0.7.0.
	Version6 Version = 6
	// Version7 allows the formats and protocol rules of release 0.8.0.
	Version7 Version = 7
	// MaxVersion is the highest version that this release supports.
	MaxVersion = Version7
)

// TokenSecretBytes is the length of ClusterVersion.TokenSecret.
const TokenSecretBytes = 32

// VersionOf reads a version field of a message, which earlier releases leave out.
func VersionOf(field uint32) Version { return max(Version(field), Version1) }

// Number returns the version; that of nil is Version1.
func (v *ClusterVersion) Number() Version { return VersionOf(v.GetVersion()) }

// UpgradeError names the members that keep the cluster from rising to a version.
type UpgradeError struct {
	Version  Version
	Blockers []*UpgradeBlocker
}

func (e *UpgradeError) Error() string {
	reasons := make([]string, len(e.Blockers))
	for i, b := range e.Blockers {
		reason := "is not ready"
		switch b.Obstacle {
		case UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE:
			reason = "runs an older release (upgrade it)"
		case UpgradeObstacle_UPGRADE_OBSTACLE_UNREACHABLE:
			reason = "does not answer (start it, or remove it from the cluster)"
		case UpgradeObstacle_UPGRADE_OBSTACLE_NOT_PREPARED:
			reason = "has not updated its data directory (check its log and try again)"
		}
		reasons[i] = fmt.Sprintf("member %s (%q) %s", NodeID(b.NodeId), b.Name, reason)
		if b.Proxy {
			reasons[i] = fmt.Sprintf("standalone proxy %s runs an older release (upgrade or stop it)", NodeID(b.NodeId))
		}
	}
	return fmt.Sprintf("hawser: cannot raise the cluster version to %d: %s", e.Version, strings.Join(reasons, "; "))
}

// GRPCStatus returns the error as clients see it.
func (e *UpgradeError) GRPCStatus() *status.Status {
	return status.New(codes.FailedPrecondition, e.Error())
}
