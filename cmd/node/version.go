package node

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	proxyauth "github.com/hawser-kv/hawser/proxy/auth"
)

// clusterVersion is this node's copy of the cluster version and the token secret, and its
// part in raising the version. It follows the cuts. Safe for concurrent use.
type clusterVersion struct {
	core *Core
	// record is nil before the first cut.
	record atomic.Pointer[placementpb.ClusterVersion]

	// The rest belongs to the goroutine that delivers cuts.

	// tokens is nil unless the node issues simple tokens.
	tokens proxyauth.SecretTokens
	// localSecret signs tokens while no other node needs to verify them.
	localSecret []byte
	// hashOnly: tokens are signed with the password hash alone. warned: the log says so.
	hashOnly, warned bool
}

// Current returns the cluster version as of the newest cut, 0 before the first.
func (v *clusterVersion) Current() placementpb.Version {
	return placementpb.Version(v.record.Load().GetVersion())
}

// Supported returns the highest cluster version that this node supports.
func (v *clusterVersion) Supported() placementpb.Version { return v.core.cfg.MaxVersion }

// Raise implements proxy.VersionGate.
func (v *clusterVersion) Raise(ctx context.Context) error {
	res, err := ask(ctx, func(done func(*placementpb.UpgradeResult, error)) func() {
		return v.core.Client.Upgrade(v.Supported(), done)
	})
	switch {
	case err != nil:
		return err
	case len(res.Blockers) > 0:
		return &placementpb.UpgradeError{Version: v.Supported(), Blockers: res.Blockers}
	case res.Refused:
		return fmt.Errorf("hawser: the sequencer refused cluster version %d (%s); upgrade every member first", v.Supported(), res.Reason)
	}
	return nil
}

// signWithSecret has the tokens follow the cluster's secret. Call it before the first cut.
func (v *clusterVersion) signWithSecret(tokens proxyauth.Tokens) {
	if v.tokens, _ = tokens.(proxyauth.SecretTokens); v.tokens != nil {
		v.localSecret = secretsFrom(rand.Reader)()
		v.tokens.UseSecret(v.localSecret)
	}
}

// warnOfWeakTokens logs once each time authentication is on while tokens lack a secret.
func (v *clusterVersion) warnOfWeakTokens() {
	weak := v.hashOnly && v.core.Auth.View().Enabled()
	if weak && !v.warned {
		v.core.log.Warn("authentication is enabled at cluster version 1, where anyone who knows a user's password hash can forge " +
			"that user's token; upgrade every member, then run 'hawser upgrade finish' (a new cluster needs only all its members to start)")
	}
	v.warned = weak
}

// cut takes the version of a cut, and answers a step of an upgrade.
func (v *clusterVersion) cut(cut *placementpb.Cut) {
	c := v.core
	if record := cut.ClusterVersion; record != nil {
		v.take(record, cut)
	} else if cut.First { // from a sequencer of an earlier release
		v.take(&placementpb.ClusterVersion{Version: uint32(placementpb.Version1)}, cut)
	}
	if step := cut.Upgrade; step != nil && !c.diskless() {
		v.prepare(placementpb.Version(step.Prepare))
		c.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_VersionReport{
			VersionReport: &placementpb.VersionReport{Attempt: step.Attempt, StoredVersion: c.engine.ClusterVersion()}}})
	}
}

func (v *clusterVersion) take(record *placementpb.ClusterVersion, cut *placementpb.Cut) {
	if record.Number() < v.Current() {
		return // a deposed sequencer's; the version never falls
	}
	// The version may have been raised without this member.
	v.prepare(record.Number())
	if v.tokens != nil {
		secret := record.TokenSecret
		// Version 1 comes only with first cuts, which list the members, and these cannot change.
		if record.Number() == placementpb.Version1 && len(cut.Nodes.GetNodes()) < 2 {
			secret = v.localSecret
		}
		v.tokens.UseSecret(secret)
		v.hashOnly = len(secret) == 0
	}
	if before := v.record.Swap(record); before.GetVersion() != record.Version {
		v.core.log.Info("cluster version", zap.Uint32("version", record.Version),
			zap.Uint32("supported", uint32(v.core.cfg.MaxVersion)))
	}
}

// prepare raises the data directory. That holds up the cuts for two syncs, once per version.
func (v *clusterVersion) prepare(version placementpb.Version) {
	c := v.core
	if c.diskless() || uint32(version) <= c.engine.ClusterVersion() || version > c.cfg.MaxVersion {
		return
	}
	if err := c.engine.RaiseClusterVersion(uint32(version)); err != nil {
		c.log.Error("cannot raise the format of the data directory; fix the disk, then run 'hawser upgrade finish'", zap.Error(err))
		return
	}
	c.log.Info("raised the format of the data directory; earlier releases can no longer open it",
		zap.Uint32("cluster-version", uint32(version)))
}

// secretsFrom returns a source of token secrets.
func secretsFrom(random io.Reader) func() []byte {
	return func() []byte {
		secret := make([]byte, placementpb.TokenSecretBytes)
		if _, err := io.ReadFull(random, secret); err != nil {
			panic(fmt.Sprintf("node: no random bytes for the token secret: %v", err)) // crypto/rand does not fail
		}
		return secret
	}
}
