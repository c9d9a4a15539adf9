package node

import (
	"cmp"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// presumedVersion returns the cluster version, or before the first cut that of the data directory.
// The latter alone says nothing of the peers: a founder's directory has the newest format even if
// another founder runs an earlier release.
func presumedVersion(v *membership.Version) func() placementpb.Version {
	return func() placementpb.Version { return cmp.Or(v.Current(), placementpb.Version(v.Stored())) }
}
