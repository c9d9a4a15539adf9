package integration

import (
	"net/url"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestMemberWithDataIgnoresInitialFlags(t *testing.T) {
	t.Parallel()
	var change func(*config.Config)
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(cfg *config.Config) {
		if change != nil {
			change(cfg)
		}
	}})
	n := c.Nodes[2]
	if n == c.Leader() {
		n = c.Nodes[1]
	}
	incomplete := func(cfg *config.Config) { cfg.InitialCluster = "other=http://127.0.0.1:1" }
	for what, f := range map[string]func(*config.Config){
		"own name missing": incomplete,
		"malformed list":   func(cfg *config.Config) { cfg.InitialCluster = "n1" },
		"other peer URL": func(cfg *config.Config) {
			cfg.InitialAdvertisePeerURLs = []url.URL{{Scheme: "http", Host: "127.0.0.1:1"}}
		},
	} {
		n.Close()
		change = f
		if err := n.TryRestart(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		list, err := n.Client().MemberList(t.Context())
		if err != nil || len(list.Members) != 3 {
			t.Fatalf("%s: members %v, error %v", what, list, err)
		}
		for _, m := range list.Members {
			if !strings.HasPrefix(m.PeerURLs[0], "unix:") {
				t.Errorf("%s: member %s now has peer URLs %q", what, m.Name, m.PeerURLs)
			}
		}
	}

	// The flags name one member, as they do when k3s resets a cluster.
	n.Close()
	change = func(cfg *config.Config) { cfg.InitialCluster, cfg.ForceNewCluster = "", true }
	n.Restart()
	if list, err := n.Client().MemberList(t.Context()); err != nil || len(list.Members) != 3 {
		t.Fatalf("--force-new-cluster on a member of a live cluster: members %v, error %v", list, err)
	}

	n.Lose()
	change = incomplete
	if err := n.TryRestart(); err == nil || !strings.Contains(err.Error(), "couldn't find local name") {
		t.Fatalf("incomplete flags without data: %v", err)
	}
}
