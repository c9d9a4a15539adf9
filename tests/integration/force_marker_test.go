package integration

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestEveryStartDisarmsForceNewCluster(t *testing.T) {
	t.Parallel()
	force := true
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(cfg *config.Config) { cfg.ForceNewCluster = force }})
	n := c.Nodes[2]
	marker := filepath.Join(n.Dir(), engine.ForcedFile)
	wantMarker := func(after string, want bool) {
		t.Helper()
		if _, err := os.Stat(marker); (err == nil) != want {
			t.Fatalf("after %s: want a marker: %v, got error %v", after, want, err)
		}
	}
	wantMarker("a start on an empty directory", true)
	n.Close()
	force = false
	n.Restart()
	wantMarker("a start without the flag", false)
	n.Close()
	force = true
	n.Restart()
	wantMarker("a start beside a live majority", true)
	if list, err := n.Client().MemberList(t.Context()); err != nil || len(list.Members) != 3 {
		t.Fatalf("members %v, error %v", list, err)
	}
}
