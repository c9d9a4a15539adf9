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
	// MinVersion is the lowest version at which this release serves. It migrates older data.
	MinVersion Version = 7
	// MaxVersion is the highest version that this release supports. A format or a protocol rule that
	// an earlier release does not know needs a new one, and is used only once the cluster has that.
	MaxVersion Version = 7
)

// TokenSecretBytes is the length of ClusterVersion.TokenSecret.
const TokenSecretBytes = 32

// Number returns the version; a cluster without a record has version 1.
func (v *ClusterVersion) Number() Version { return max(Version(v.GetVersion()), 1) }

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
