package sequencer

import (
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// clusterVersion is the cluster version with the token secret, as proposed and as committed;
// nil stands for version 1. Requests are judged by the proposed one, and nodes are told the
// committed one.
type clusterVersion struct {
	proposed, committed *placementpb.ClusterVersion
	// barrier is the number of the newest proposal that changes it.
	barrier uint64
	// changed numbers the newest committed change among all changes.
	changed uint64
}

// fill puts the version into a first cut, and into another if it changed after the number.
// Version 1 is stated too: a first cut without a version comes from an earlier release.
func (v *clusterVersion) fill(cut *placementpb.Cut, after uint64) {
	switch {
	case !cut.First && v.changed <= after:
	case v.committed == nil:
		cut.ClusterVersion = &placementpb.ClusterVersion{Version: uint32(placementpb.Version1)}
	default:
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

// proposeVersion proposes a higher version. An existing token secret stays, and so do all logins.
func (s *Sequencer) proposeVersion(version placementpb.Version) {
	secret := s.version.proposed.GetTokenSecret()
	if secret == nil {
		secret = s.cfg.NewSecret()
	}
	s.proposeVersionRecord(version, secret)
}

func (s *Sequencer) proposeVersionRecord(version placementpb.Version, secret []byte) {
	record := &placementpb.ClusterVersion{Version: uint32(version), TokenSecret: secret}
	s.version.proposed = record
	s.version.barrier = s.proposals.propose(
		&placementpb.MetaCommand{Command: &placementpb.MetaCommand_ClusterVersion{ClusterVersion: record}}, proposal{})
	s.upgrade.end()
}

// rotateTokenSecret proposes a new token secret. Below version 2 there is none to replace.
// Every node with a session or a meta replica learns the new one.
func (s *Sequencer) rotateTokenSecret() {
	if current := s.version.proposed.Number(); current >= placementpb.Version2 {
		s.proposeVersionRecord(current, s.cfg.NewSecret())
	}
}
