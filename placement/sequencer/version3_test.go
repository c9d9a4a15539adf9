package sequencer

import (
	"bytes"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func storedAt(version uint32) *upgradeNode { return &upgradeNode{max: 3, stored: version} }

func TestVersionRisesUnaskedToTheOldestDirectory(t *testing.T) {
	newUpgradeCluster(t, storedAt(3)).want("3 [3]")
	newUpgradeCluster(t, storedAt(3), storedAt(3), storedAt(3)).want("3 [3 3 3]")
	newUpgradeCluster(t, storedAt(3), storedAt(2), storedAt(3)).want("2 [3 2 3]")
	newUpgradeCluster(t, storedAt(3), storedAt(2), storedAt(1)).want("1 [3 2 1]")
}

func TestRaiseToVersion3(t *testing.T) {
	for _, tc := range []struct {
		name          string
		stored        uint32
		third         *upgradeNode
		version       placementpb.Version
		answer, after string
	}{
		{"from 1", 1, storedAt(1), 3, "ok", "3 [3 3 3]"},
		{"from 2", 2, storedAt(2), 3, "ok", "3 [3 3 3]"},
		{"an old member", 2, &upgradeNode{max: 2, stored: 2}, 3, "n3 OLD_RELEASE", "2 [2 2 2]"},
		{"a disk fails", 2, &upgradeNode{max: 3, stored: 2, readOnly: true}, 3, "n3 NOT_PREPARED", "2 [3 3 2]"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newUpgradeCluster(t, storedAt(tc.stored), storedAt(tc.stored), tc.third)
			secret := c.nodes[1].told.GetTokenSecret()
			if got := c.raise(tc.version); got != tc.answer {
				t.Errorf("answer %q, want %q", got, tc.answer)
			}
			c.lead()
			c.want(tc.after)
			if now := c.nodes[1].told.TokenSecret; len(now) == 0 || tc.stored == 2 && !bytes.Equal(now, secret) {
				t.Errorf("the token secret went from %x to %x", secret, now)
			}
		})
	}
}

func TestOldProxyBlocksTheRaiseOrIsRefused(t *testing.T) {
	c := newUpgradeCluster(t, storedAt(2), storedAt(2))
	proxy := &upgradeNode{max: 2, stored: 2}
	c.nodes = append(c.nodes, proxy)
	c.subscribe(3)
	blockers := c.seq.control.Upgrade.Ask(&placementpb.UpgradeRequest{Version: 3}).Blockers
	if err := (&placementpb.UpgradeError{Version: 3, Blockers: blockers}); !strings.Contains(err.Error(), "standalone proxy 3 runs an older release") {
		t.Errorf("got %q", err)
	}
	c.want("2 [2 2 2]")

	// It may also connect when the raise can no longer be stopped.
	c.nodes[0].stored, c.nodes[1].stored = 3, 3
	c.subscribe(1)
	c.subscribe(2)
	c.want("3 [3 3 2]")
	if !c.seq.sessions.get(3).ended || proxy.told.Number() != 2 {
		t.Errorf("the proxy keeps its session, at version %d", proxy.told.Number())
	}
	if c.subscribe(3); !proxy.refused {
		t.Error("the proxy gets a new session")
	}
}
