package membership

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

type directoryAt uint32

func (d directoryAt) ClusterVersion() uint32         { return uint32(d) }
func (directoryAt) RaiseClusterVersion(uint32) error { return nil }

func TestOnlyAnUnfinishedUpgradeSignsWithoutASecret(t *testing.T) {
	for directory, wantWeak := range map[directoryAt]bool{1: true, 2: false} {
		sink, warnings := observer.New(zap.WarnLevel)
		v := NewVersion(VersionConfig{Supported: placementpb.MaxVersion, Directory: directory, Logger: zap.New(sink)})
		var secret []byte
		v.SignTokens(func(s []byte) { secret = s })
		v.Cut(&placementpb.Cut{First: true, Nodes: &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1}, {NodeId: 2}}}})
		v.WarnOfWeakTokens(true)
		v.WarnOfWeakTokens(true)
		if (len(secret) == 0) != wantWeak || (warnings.Len() == 1) != wantWeak {
			t.Errorf("a directory at version %d: a secret of %d bytes, and %d warnings", directory, len(secret), warnings.Len())
		}
	}
}
