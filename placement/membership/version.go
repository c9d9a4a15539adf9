package membership

import (
	"crypto/rand"
	"fmt"
	"io"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Directory is the data directory, whose format follows the cluster version.
type Directory interface {
	ClusterVersion() uint32
	RaiseClusterVersion(version uint32) error
}

// VersionConfig says what a Version works with.
type VersionConfig struct {
	// Supported is the highest cluster version that the node supports.
	Supported placementpb.Version
	// Directory is nil for a standalone proxy, which takes no part in upgrades.
	Directory Directory
	// Send sends the sequencer a message.
	Send   func(*placementpb.ToSequencer)
	Logger *zap.Logger
}

// Version is this node's copy of the cluster version and the token secret, and its part in
// raising the version. It follows the cuts. Safe for concurrent use.
type Version struct {
	cfg VersionConfig
	// record is nil before the first cut.
	record atomic.Pointer[placementpb.ClusterVersion]

	// The rest belongs to the goroutine that delivers cuts.

	// useSecret is nil unless the node issues simple tokens.
	useSecret func(secret []byte)
	// localSecret signs tokens, for this node alone, until the cluster has a secret.
	localSecret []byte
	// hashOnly: tokens are signed with the password hash alone. weak: authentication is on, too.
	hashOnly, weak bool
}

// NewVersion returns a version that is unknown until the first cut.
func NewVersion(cfg VersionConfig) *Version { return &Version{cfg: cfg} }

// Current returns the cluster version as of the newest cut, 0 before the first.
func (v *Version) Current() placementpb.Version {
	return placementpb.Version(v.record.Load().GetVersion())
}

// Incarnation returns the number that tells this cluster from another restore with the same ID, or 0.
func (v *Version) Incarnation() uint64 { return v.record.Load().GetIncarnation() }

// Supported returns the highest cluster version that this node supports.
func (v *Version) Supported() placementpb.Version { return v.cfg.Supported }

// Stored returns the version to which the data directory is raised. A standalone proxy is ready
// for every version that it supports.
func (v *Version) Stored() uint32 {
	if v.cfg.Directory == nil {
		return uint32(v.cfg.Supported)
	}
	return v.cfg.Directory.ClusterVersion()
}

// SignTokens calls useSecret with the secret that signs tokens, now and after each change. Call
// it before the first cut.
func (v *Version) SignTokens(useSecret func(secret []byte)) {
	v.useSecret, v.localSecret = useSecret, SecretsFrom(rand.Reader)()
	useSecret(v.localSecret)
}

// WarnOfWeakTokens logs once each time authentication is on while tokens lack a secret.
func (v *Version) WarnOfWeakTokens(authEnabled bool) {
	weak := v.hashOnly && authEnabled
	if weak && !v.weak {
		v.cfg.Logger.Warn("authentication is enabled at cluster version 1, where anyone who knows a user's password hash can forge " +
			"that user's token; upgrade every member, then run 'hawser upgrade finish'")
	}
	v.weak = weak
}

// Cut takes the version of a cut, and answers a step of an upgrade.
func (v *Version) Cut(cut *placementpb.Cut) {
	if record := cut.ClusterVersion; record != nil {
		v.take(record, cut)
	} else if cut.First { // from a sequencer of an earlier release
		v.take(&placementpb.ClusterVersion{Version: uint32(placementpb.Version1)}, cut)
	}
	if step := cut.Upgrade; step != nil && v.cfg.Directory != nil {
		v.prepare(placementpb.Version(step.Prepare))
		v.cfg.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_VersionReport{
			VersionReport: &placementpb.VersionReport{Attempt: step.Attempt, StoredVersion: v.Stored()}}})
	}
}

func (v *Version) take(record *placementpb.ClusterVersion, cut *placementpb.Cut) {
	if record.Number() < v.Current() {
		return // a deposed sequencer's; the version never falls
	}
	// The version may have been raised without this member.
	v.prepare(record.Number())
	if v.useSecret != nil {
		secret := record.TokenSecret
		// Version 1 comes only with first cuts, which list the members, and these cannot change.
		alone := len(cut.Nodes.GetNodes()) < 2
		// A new or restored cluster begins with raised directories, and is about to get its secret.
		starting := placementpb.VersionOf(v.Stored()) > placementpb.Version1
		if record.Number() == placementpb.Version1 && (alone || starting) {
			secret = v.localSecret
		}
		v.useSecret(secret)
		v.hashOnly = len(secret) == 0
	}
	if before := v.record.Swap(record); before.GetVersion() != record.Version {
		v.cfg.Logger.Info("cluster version", zap.Uint32("version", record.Version),
			zap.Uint32("supported", uint32(v.cfg.Supported)))
	}
}

// prepare raises the data directory. That holds up the cuts for two syncs, once per version.
func (v *Version) prepare(version placementpb.Version) {
	if uint32(version) <= v.Stored() || version > v.cfg.Supported {
		return
	}
	if err := v.cfg.Directory.RaiseClusterVersion(uint32(version)); err != nil {
		v.cfg.Logger.Error("cannot raise the format of the data directory; fix the disk, then run 'hawser upgrade finish'", zap.Error(err))
		return
	}
	v.cfg.Logger.Info("raised the format of the data directory; earlier releases can no longer open it",
		zap.Uint32("cluster-version", uint32(version)))
}

// SecretsFrom returns a source of token secrets.
func SecretsFrom(random io.Reader) func() []byte {
	return func() []byte {
		secret := make([]byte, placementpb.TokenSecretBytes)
		if _, err := io.ReadFull(random, secret); err != nil {
			panic(fmt.Sprintf("membership: no random bytes for the token secret: %v", err)) // crypto/rand does not fail
		}
		return secret
	}
}
