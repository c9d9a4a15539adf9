package simulation

import (
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The cluster version can rise without a member. That member must not be told to give up its data.
func TestOutdatedMemberIsToldToUpgrade(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, MemberChanges: 1})
	w.operator.left = 0
	w.pass(t, 3*time.Second)
	w.opt.MaxVersion = placementpb.Version2
	w.operator.add(true)
	err := w.quiesce(func() bool { return w.time.now > 10*time.Second })
	if err == nil || node.MustRejoin(err) || !strings.Contains(err.Error(), "upgrade this node") {
		t.Errorf("the member ends with: %v", err)
	}
}
