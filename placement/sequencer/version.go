package sequencer

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// clusterVersion is the cluster version with the token secret, as proposed and as committed;
// nil stands for version 1. Requests are judged by the proposed one, and nodes are told the
// committed one.
type clusterVersion struct {
	proposed, committed *placementpb.ClusterVersion
	// barrier is the number of the newest proposal that changes it.
	barrier uint64
	// changed numbers the newest committed change among all changes, and stepChanged the newest
	// step of an upgrade.
	changed, stepChanged uint64
}

// reached reports whether a version, or a higher one, is committed.
func (v *clusterVersion) reached(version placementpb.Version) bool {
	return v.committed.Number() >= version
}

// fill puts the version and the step into a first cut, and into another if they changed after the number.
func (v *clusterVersion) fill(cut *placementpb.Cut, after uint64, step *placementpb.UpgradeStep) {
	if cut.First || v.stepChanged > after {
		cut.Upgrade = step
	}
	if cut.First || v.changed > after {
		cut.ClusterVersion = v.committed
	}
}

// applied tells all nodes of a committed change.
func (v *clusterVersion) applied(record *placementpb.ClusterVersion, changes *changes) {
	v.committed = record
	changes.elsewhere()
	v.changed = changes.newest
	changes.now = true
}

// announceStep tells all nodes of a new step of an upgrade.
func (v *clusterVersion) announceStep(changes *changes) {
	changes.elsewhere()
	v.stepChanged = changes.newest
	changes.now = true
}

// raise proposes a higher version. An existing token secret stays, and so do all logins. The first secret
// also gives the cluster its incarnation.
func (v *clusterVersion) raise(version placementpb.Version, newSecret func() []byte, proposals *proposals) {
	secret, incarnation := v.proposed.GetTokenSecret(), v.proposed.GetIncarnation()
	if secret == nil {
		secret = newSecret()
		sum := sha256.Sum256(slices.Concat([]byte("incarnation"), secret))
		incarnation = binary.BigEndian.Uint64(sum[:])
	}
	v.propose(&placementpb.ClusterVersion{Version: uint32(version), TokenSecret: secret, Incarnation: incarnation}, proposals)
}

// rotateSecret proposes a new token secret. Every node with a session or a meta replica learns the new one.
func (v *clusterVersion) rotateSecret(newSecret func() []byte, proposals *proposals) {
	v.propose(&placementpb.ClusterVersion{Version: v.proposed.Version, TokenSecret: newSecret(), Incarnation: v.proposed.Incarnation}, proposals)
}

func (v *clusterVersion) propose(record *placementpb.ClusterVersion, proposals *proposals) {
	v.proposed = record
	v.barrier = proposals.propose(
		&placementpb.MetaCommand{Command: &placementpb.MetaCommand_ClusterVersion{ClusterVersion: v.proposed}}, proposal{})
}

func supportOf(s *placementpb.Subscribe) control.Support {
	supported := placementpb.VersionOf(s.GetMaxVersion())
	return control.Support{Max: supported, Stored: min(placementpb.VersionOf(s.GetStoredVersion()), supported)}
}

// versionReported takes a node's answer to a step.
func (s *Sequencer) versionReported(n *node, r *placementpb.VersionReport) {
	n.support.Attempt = r.Attempt
	n.support.Stored = min(placementpb.VersionOf(r.StoredVersion), n.support.Max)
	s.control.Upgrade.RaiseIfPrepared()
}

// endOutdatedSessions ends the sessions that a committed version does not allow, such as that
// of a proxy which connected during the raise. Their next Subscribe is refused.
func (s *Sequencer) endOutdatedSessions(version placementpb.Version) {
	for _, n := range s.sessions.order {
		if !n.ended && n.support.Lacks(version) {
			s.endSession(n, n.session)
		}
	}
}
