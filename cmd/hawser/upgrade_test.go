package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestUpgradeCommands(t *testing.T) {
	release := placementpb.Version1
	n := testcluster.Start(t, testcluster.Options{Tune: func(c *node.CoreConfig) { c.MaxVersion = release }})
	n.Close()
	release = placementpb.Version2
	n.Restart()
	run := func(args ...string) string {
		t.Helper()
		code, stdout, stderr := execute(t, "", append([]string{"upgrade", "--endpoints", n.Inside().ClientAddr()}, args...)...)
		if code != 0 {
			t.Fatalf("%v: exit code %d: %s", args, code, stderr)
		}
		return stdout
	}
	var st upgradeStatusJSON
	if err := json.Unmarshal([]byte(run("status", "-o", "json")), &st); err != nil {
		t.Fatal(err)
	}
	if st.ClusterVersion != 1 || st.TargetVersion != 2 || !st.CanFinish || len(st.Members) != 1 ||
		*st.Members[0].MaxVersion != 2 || *st.Members[0].DataVersion != 1 {
		t.Errorf("status %+v", st)
	}
	for _, step := range [][2]string{
		{"status", "The cluster version is 1. Run 'hawser upgrade finish'"},
		{"finish", "Raised the cluster version from 1 to 2."},
		{"finish", "The cluster version is already 2."},
		{"finish -o json", `"previous_version": 2`},
		{"status", "The cluster version is 2. There is nothing to finish."},
	} {
		if out := run(strings.Fields(step[0])...); !strings.Contains(out, step[1]) {
			t.Errorf("upgrade %s prints %q, want %q", step[0], out, step[1])
		}
	}
}
