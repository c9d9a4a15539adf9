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

	// useSecret is nil unless the node issues simple tokens. It belongs to the goroutine that delivers cuts.
	useSecret func(secret []byte)
}

// NewVersion returns a version that is unknown until the first cut.
func NewVersion(cfg VersionConfig) *Version { return &Version{cfg: cfg} }

// Current returns the cluster version as of the newest cut, 0 before the first.
func (v *Version) Current() placementpb.Version {
	return placementpb.Version(v.record.Load().GetVersion())
}

// Known reports whether the first cut has arrived, and with it the state of the cluster.
func (v *Version) Known() bool { return v.record.Load() != nil }

// Incarnation returns the number that tells this cluster from another restore with the same ID, or 0.
func (v *Version) Incarnation() uint64 { return v.record.Load().GetIncarnation() }

// Supported returns the highest cluster version that this node supports.
func (v *Version) Supported() placementpb.Version { return placementpb.MaxVersion }

// Stored returns the version to which the data directory is raised. A standalone proxy is ready
// for every version that it supports.
func (v *Version) Stored() uint32 {
	if v.cfg.Directory == nil {
		return uint32(placementpb.MaxVersion)
	}
	return v.cfg.Directory.ClusterVersion()
}

// SignTokens calls useSecret with the secret that signs tokens, now and after each change. Call
// it before the first cut.
func (v *Version) SignTokens(useSecret func(secret []byte)) {
	v.useSecret = useSecret
	useSecret(SecretsFrom(rand.Reader)()) // This node's own, until the first cut brings the cluster's.
}

// Cut takes the version of a cut, and answers a step of an upgrade.
func (v *Version) Cut(cut *placementpb.Cut) {
	if record := cut.ClusterVersion; record != nil {
		v.take(record)
	}
	if step := cut.Upgrade; step != nil && v.cfg.Directory != nil {
		v.prepare(placementpb.Version(step.Prepare))
		v.cfg.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_VersionReport{
			VersionReport: &placementpb.VersionReport{Attempt: step.Attempt, StoredVersion: v.Stored()}}})
	}
}

func (v *Version) take(record *placementpb.ClusterVersion) {
	if record.Number() < v.Current() {
		return // a deposed sequencer's; the version never falls
	}
	// The version may have been raised without this member.
	v.prepare(record.Number())
	if v.useSecret != nil {
		v.useSecret(record.TokenSecret)
	}
	if before := v.record.Swap(record); before.GetVersion() != record.Version {
		v.cfg.Logger.Info("cluster version", zap.Uint32("version", record.Version),
			zap.Uint32("supported", uint32(placementpb.MaxVersion)))
	}
}

// prepare raises the data directory. That holds up the cuts for two syncs, once per version.
func (v *Version) prepare(version placementpb.Version) {
	if uint32(version) <= v.Stored() || version > placementpb.MaxVersion {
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
