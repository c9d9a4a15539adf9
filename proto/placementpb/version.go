package placementpb

// Version is a cluster version. It says which formats the members may write, and never falls.
type Version uint32

const (
	// MinVersion is the lowest version at which this release serves. It migrates older data.
	MinVersion Version = 7
	// MaxVersion is the highest version that this release supports. A format or a protocol rule that
	// an earlier release does not know needs a new one, and is used only once the cluster has that.
	MaxVersion Version = 8

	// RulesVersion brings placement rules, changes of labels, and moves through a joint configuration.
	RulesVersion Version = 8
	// RecoveryVersion brings the recovery of single ranges (R21).
	RecoveryVersion Version = 8
	// ProxiesVersion brings the list of standalone proxies.
	ProxiesVersion Version = 8
)

// TokenSecretBytes is the length of ClusterVersion.TokenSecret.
const TokenSecretBytes = 32

// Number returns the version; a cluster without a record has version 1.
func (v *ClusterVersion) Number() Version { return max(Version(v.GetVersion()), 1) }
