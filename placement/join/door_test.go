package join

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A restored cluster has version 2 until all its founders have started, although none needs an upgrade.
func TestRefusalByVersionSaysToStartTheMembers(t *testing.T) {
	err := explain(&placementpb.MemberResult{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION})
	for _, want := range []string{"cluster version 3", "hawser upgrade finish", "start all members", "all its members to start"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q lacks %q", err, want)
		}
	}
}
