package membership

import (
	"crypto/rand"
	"fmt"
	"io"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Version is this node's copy of the cluster version and the token secret. It follows the cuts. Safe for concurrent use.
type Version struct {
	log *zap.Logger
	// record is nil before the first cut.
	record atomic.Pointer[placementpb.ClusterVersion]

	// useSecret is nil unless the node issues simple tokens. It belongs to the goroutine that delivers cuts.
	useSecret func(secret []byte)
}

// NewVersion returns a version that is unknown until the first cut.
func NewVersion(log *zap.Logger) *Version { return &Version{log: log} }

// Current returns the cluster version as of the newest cut, 0 before the first.
func (v *Version) Current() placementpb.Version {
	return placementpb.Version(v.record.Load().GetVersion())
}

// Known reports whether the first cut has arrived, and with it the state of the cluster.
func (v *Version) Known() bool { return v.record.Load() != nil }

// Incarnation returns the number that tells this cluster from another restore with the same ID, or 0.
func (v *Version) Incarnation() uint64 { return v.record.Load().GetIncarnation() }

// SignTokens calls useSecret with the secret that signs tokens, now and after each change. Call
// it before the first cut.
func (v *Version) SignTokens(useSecret func(secret []byte)) {
	v.useSecret = useSecret
	useSecret(SecretsFrom(rand.Reader)()) // This node's own, until the first cut brings the cluster's.
}

// Cut takes the version of a cut, if it has one. A lower one is a deposed sequencer's, for the version never falls.
func (v *Version) Cut(cut *placementpb.Cut) {
	record := cut.ClusterVersion
	if record == nil || record.Number() < v.Current() {
		return
	}
	if v.useSecret != nil {
		v.useSecret(record.TokenSecret)
	}
	if before := v.record.Swap(record); before.GetVersion() != record.Version {
		v.log.Info("cluster version", zap.Uint32("version", record.Version),
			zap.Uint32("supported", uint32(placementpb.MaxVersion)))
	}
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
