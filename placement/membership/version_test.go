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

func TestWeakTokensAreReportedUnlessTheClusterIsStarting(t *testing.T) {
	for name, c := range map[string]struct {
		directory     directoryAt
		rises         bool
		atOnce, later int
	}{
		"an unfinished upgrade":      {1, false, 1, 1},
		"a restore":                  {2, true, 0, 0},
		"a member that never starts": {2, false, 0, 1},
	} {
		sink, warnings := observer.New(zap.WarnLevel)
		v := NewVersion(VersionConfig{Supported: placementpb.MaxVersion, Directory: c.directory, Logger: zap.New(sink)})
		v.SignTokens(func([]byte) {})
		v.Cut(&placementpb.Cut{First: true, Nodes: &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1}, {NodeId: 2}}}})
		v.WarnOfWeakTokens(true)
		v.Tick(1)
		atOnce := warnings.Len()
		if c.rises {
			v.Cut(&placementpb.Cut{ClusterVersion: &placementpb.ClusterVersion{Version: 2, TokenSecret: []byte("secret")}})
		}
		for range 3 * startTimeouts {
			v.WarnOfWeakTokens(true)
			v.Tick(1)
		}
		if atOnce != c.atOnce || warnings.Len() != c.later {
			t.Errorf("%s: %d warnings at once and %d in all, want %d and %d", name, atOnce, warnings.Len(), c.atOnce, c.later)
		}
	}
}
