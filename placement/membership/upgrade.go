package membership

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Directory is the data directory, whose format follows the cluster version.
type Directory interface {
	ClusterVersion() uint32
	RaiseClusterVersion(version uint32) error
}

// Upgrade is a member's part in raising the cluster version.
type Upgrade struct {
	Directory Directory
	// Send sends the sequencer a message.
	Send   func(*placementpb.ToSequencer)
	Logger *zap.Logger
}

// Cut raises the data directory as far as a cut asks, and answers its step of an upgrade. It must precede
// every other use of the cut.
func (u Upgrade) Cut(cut *placementpb.Cut) {
	// A member that has just joined has seen no step.
	u.prepare(max(cut.ClusterVersion.GetVersion(), cut.Upgrade.GetPrepare()))
	if step := cut.Upgrade; step != nil {
		report := &placementpb.VersionReport{Attempt: step.Attempt, StoredVersion: u.Directory.ClusterVersion()}
		u.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_VersionReport{VersionReport: report}})
	}
}

// prepare raises the data directory. That holds up the cuts for two syncs, once for each version.
func (u Upgrade) prepare(version uint32) {
	if version <= u.Directory.ClusterVersion() {
		return
	}
	if err := u.Directory.RaiseClusterVersion(version); err != nil {
		u.Logger.Error("cannot raise the format of the data directory", zap.Uint32("cluster-version", version), zap.Error(err))
		return
	}
	u.Logger.Info("raised the format of the data directory; earlier releases can no longer open it", zap.Uint32("cluster-version", version))
}
