package sequencer

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// newClusterToUpgrade has three members that support the next version.
func newClusterToUpgrade(t *testing.T) *upgradeCluster {
	return newClusterServingAt(t, placementpb.MinVersion, current(), current(), current())
}

// askToUpgrade has the first node ask once, and returns the answer.
func (c *upgradeCluster) askToUpgrade() *placementpb.UpgradeResult {
	c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Upgrade{Upgrade: &placementpb.UpgradeRequest{Id: 1, Version: uint32(placementpb.MaxVersion)}}})
	c.settle()
	return c.nodes[0].result
}

// finishUpgrade asks at each tick until the answer is final, and returns its blockers as text.
func (c *upgradeCluster) finishUpgrade() string {
	for range 100 {
		if r := c.askToUpgrade(); r.Reason != placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING {
			var blockers []string
			for _, b := range r.Blockers {
				blockers = append(blockers, fmt.Sprintf("%d %q %s %t", b.NodeId, b.Name, strings.TrimPrefix(b.Obstacle.String(), "UPGRADE_OBSTACLE_"), b.Proxy))
			}
			if r.Refused != (len(blockers) > 0) {
				c.t.Errorf("the answer is %v", r)
			}
			return strings.Join(blockers, "; ")
		}
		c.seq.Tick()
	}
	return "no final answer"
}

// wantVersions checks the committed version, and how many data directories are raised.
func (c *upgradeCluster) wantVersions(version placementpb.Version, raised int) {
	c.t.Helper()
	got := len(slices.DeleteFunc(slices.Clone(c.nodes), func(n *upgradeNode) bool { return !n.raised }))
	if c.state.Version() != version || got != raised {
		c.t.Errorf("version %d with %d raised directories, want %d with %d", c.state.Version(), got, version, raised)
	}
}

func TestEachRequestTakesOneStepOfAnUpgrade(t *testing.T) {
	c := newClusterToUpgrade(t)
	before := c.state.VersionRecord()
	c.askToUpgrade()
	c.wantVersions(placementpb.MinVersion, 0)
	c.askToUpgrade()
	c.wantVersions(placementpb.MinVersion, 3)
	c.askToUpgrade()
	c.wantVersions(placementpb.MaxVersion, 3)
	if r := c.askToUpgrade(); r.Refused {
		t.Errorf("the answer is %v", r)
	}
	for i, n := range c.nodes {
		if n.told.Number() != placementpb.MaxVersion || !bytes.Equal(n.told.TokenSecret, before.TokenSecret) || n.told.Incarnation != before.Incarnation {
			t.Errorf("node %d has version %d, or another secret or incarnation", i+1, n.told.Number())
		}
	}
}

func TestUpgradeNamesWhatBlocksIt(t *testing.T) {
	for name, tc := range map[string]struct {
		node   upgradeNode
		proxy  bool
		want   string
		raised int
	}{
		"an old member":    {node: upgradeNode{max: 7}, want: `3 "n3" OLD_RELEASE false`},
		"an old proxy":     {node: upgradeNode{max: 7}, proxy: true, want: `4 "" OLD_RELEASE true`},
		"a member is down": {node: upgradeNode{max: 8, down: true}, want: `3 "n3" UNREACHABLE false`},
		"a disk fails":     {node: upgradeNode{max: 8, readOnly: true}, want: `3 "n3" NOT_PREPARED false`, raised: 2},
	} {
		t.Run(name, func(t *testing.T) {
			c := newClusterToUpgrade(t)
			if tc.proxy {
				c.nodes = append(c.nodes, current())
			}
			id := uint64(len(c.nodes))
			c.nodes[id-1] = &tc.node
			c.lead()
			if got := c.finishUpgrade(); got != tc.want {
				t.Errorf("the blockers are %s", got)
			}
			c.wantVersions(placementpb.MinVersion, tc.raised)

			tc.node = upgradeNode{max: 8, session: tc.node.session}
			c.subscribe(id)
			if got := c.finishUpgrade(); got != "" || c.state.Version() != placementpb.MaxVersion {
				t.Errorf("after the repair, the version is %d and the blockers are %s", c.state.Version(), got)
			}
		})
	}
}

func TestOldProxyThatHasLeftBlocksNoUpgrade(t *testing.T) {
	c := newClusterToUpgrade(t)
	c.nodes = append(c.nodes, &upgradeNode{max: 7})
	c.subscribe(4)
	c.seq.DropProxies(func(uint64) bool { return false })
	if got := c.finishUpgrade(); got != "" {
		t.Errorf("the blockers are %s", got)
	}
}

func TestMemberThatRollsBackAfterTheProbeStopsTheUpgrade(t *testing.T) {
	c := newClusterToUpgrade(t)
	c.askToUpgrade()
	c.nodes[2].max = 7
	c.subscribe(3)
	if got := c.finishUpgrade(); got != `3 "n3" OLD_RELEASE false` {
		t.Errorf("the blockers are %s", got)
	}
	c.wantVersions(placementpb.MinVersion, 0)
}

// The answers to the old probe must not count for a member that has died since.
func TestAbandonedUpgradeGoesNoFurther(t *testing.T) {
	c := newClusterToUpgrade(t)
	c.askToUpgrade()
	for range 2 * c.seq.upgrade.stepTicks {
		c.seq.Tick()
		c.settle()
	}
	c.nodes[2].down = true
	if got := c.finishUpgrade(); got != `3 "n3" UNREACHABLE false` {
		t.Errorf("the blockers are %s", got)
	}
	c.wantVersions(placementpb.MinVersion, 0)
}

func TestUpgradeSurvivesAFailoverAtEachStep(t *testing.T) {
	for steps := range 4 {
		for _, lost := range []bool{false, true} { // what the last request has caused
			c := newClusterToUpgrade(t)
			for range steps {
				c.askToUpgrade()
			}
			if lost {
				c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Upgrade{Upgrade: &placementpb.UpgradeRequest{Version: uint32(placementpb.MaxVersion)}}})
			}
			before := c.state.Version()
			c.lead()
			if c.state.Version() != before {
				t.Errorf("after %d steps, the successor raises the version unasked", steps)
			}
			if got := c.finishUpgrade(); got != "" {
				t.Errorf("after %d steps, the blockers are %s", steps, got)
			}
			c.wantVersions(placementpb.MaxVersion, 3)
		}
	}
}

func TestFirstVersionAppliesOnlyToAClusterWithoutOne(t *testing.T) {
	for from, want := range map[placementpb.Version]placementpb.Version{1: placementpb.MaxVersion, placementpb.MinVersion: placementpb.MinVersion} {
		c := newClusterServingAt(t, from, current(), current())
		c.seq.cfg.minVersion = placementpb.MinVersion
		c.seq.cfg.FirstVersion = func() placementpb.Version { return placementpb.MaxVersion }
		if c.lead(); c.nodes[0].told.Number() != want {
			t.Errorf("from version %d, the first cut has version %d", from, c.nodes[0].told.Number())
		}
	}
}
