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
	*core
	replicated[*placementpb.ClusterVersion]
	endSession func(n *node, session uint64)
	// stepChanged numbers the newest step of an upgrade among all changes.
	stepChanged uint64
}

// reached reports whether a version, or a higher one, is committed.
func (v *clusterVersion) reached(version placementpb.Version) bool {
	return v.committed.Number() >= version
}

// fill puts the version and the step into a first cut, and into another if they changed after the number.
func (v *clusterVersion) fill(cut *placementpb.Cut, after uint64) {
	if cut.First || v.stepChanged > after {
		cut.Upgrade = v.control.Upgrade.Step()
	}
	cut.ClusterVersion = v.forCut(cut, after)
}

// asked takes a request to upgrade. The answer follows the cut that tells the nodes of a new version.
func (v *clusterVersion) asked(n *node, r *placementpb.UpgradeRequest) {
	v.speech.replyInOrder(n, v.speech.to(n, &placementpb.FromSequencer_Upgrade{Upgrade: v.control.Upgrade.Ask(r)}), 0)
}

// AnnounceUpgrade implements control.Cluster.
func (v *clusterVersion) AnnounceUpgrade() { v.stepChanged = v.changes.publish() }

// ProposeVersion proposes a higher version. An existing token secret stays, and so do all logins. The first secret
// also gives the cluster its incarnation.
func (v *clusterVersion) ProposeVersion(version placementpb.Version) {
	secret, incarnation := v.proposed.GetTokenSecret(), v.proposed.GetIncarnation()
	if secret == nil {
		secret = v.cfg.NewSecret()
		sum := sha256.Sum256(slices.Concat([]byte("incarnation"), secret))
		incarnation = binary.BigEndian.Uint64(sum[:])
	}
	v.propose(&placementpb.ClusterVersion{Version: uint32(version), TokenSecret: secret, Incarnation: incarnation})
}

// rotateSecret proposes a new token secret. Every node with a session or a meta replica learns the new one.
func (v *clusterVersion) rotateSecret() {
	v.propose(&placementpb.ClusterVersion{Version: v.proposed.Version, TokenSecret: v.cfg.NewSecret(), Incarnation: v.proposed.Incarnation})
}

// propose proposes a record. Its commit ends the sessions that the version does not allow, such as that
// of a proxy which connected during the raise. Their next Subscribe is refused.
func (v *clusterVersion) propose(record *placementpb.ClusterVersion) {
	v.proposed = record
	v.proposals.propose(&placementpb.MetaCommand_ClusterVersion{ClusterVersion: record}, func() {
		for _, n := range v.sessions.order {
			if !n.ended && n.support.Lacks(record.Number()) {
				v.endSession(n, n.session)
			}
		}
		v.commit(record, &v.changes)
	})
}

// reported takes a node's answer to a step.
func (v *clusterVersion) reported(n *node, r *placementpb.VersionReport) {
	n.support.Attempt = r.Attempt
	n.support.Stored = placementpb.Version(r.StoredVersion)
	v.control.Upgrade.RaiseIfPrepared()
}
