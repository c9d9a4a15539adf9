package sequencer

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// clusterVersion is the cluster version with the token secret. A new, restored or very old cluster has
// none until its sequencer starts.
type clusterVersion struct {
	states
	drafter *drafter

	sequencer interface{ endSessions(match func(*node) bool) }

	newSecret func() []byte
}

// reached reports whether a version, or a higher one, is committed.
func (v *clusterVersion) reached(version placementpb.Version) bool {
	return v.committed.Version() >= version
}

// raise proposes a higher version. An existing token secret stays, and so do all logins. The first secret
// also gives the cluster its incarnation.
func (v *clusterVersion) raise(version placementpb.Version) {
	secret, incarnation := v.proposed.VersionRecord().GetTokenSecret(), v.proposed.VersionRecord().GetIncarnation()
	if secret == nil {
		secret = v.newSecret()
		sum := sha256.Sum256(slices.Concat([]byte("incarnation"), secret))
		incarnation = binary.BigEndian.Uint64(sum[:])
	}
	v.propose(&placementpb.ClusterVersion{Version: uint32(version), TokenSecret: secret, Incarnation: incarnation})
}

// rotateSecret proposes a new token secret. Every node with a session or a meta replica learns the new one.
func (v *clusterVersion) rotateSecret() {
	old := v.proposed.VersionRecord()
	v.propose(&placementpb.ClusterVersion{Version: old.Version, TokenSecret: v.newSecret(), Incarnation: old.Incarnation})
}

// propose proposes a record. Its commit ends the sessions that the version does not allow, such as that
// of a proxy which connected during the raise. Their next Subscribe is refused.
func (v *clusterVersion) propose(record *placementpb.ClusterVersion) {
	v.drafter.change(&placementpb.MetaCommand_ClusterVersion{ClusterVersion: record}, func() {
		v.sequencer.endSessions(func(n *node) bool { return n.lacks(record.Number()) })
	})
}
