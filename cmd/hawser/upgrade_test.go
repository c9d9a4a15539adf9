package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestUpgradeCommands(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{})
	run := func(args ...string) string {
		t.Helper()
		code, stdout, stderr := execute(t, "", append([]string{"upgrade", "--endpoints", n.Inside().ClientAddr()}, args...)...)
		if code != 0 {
			t.Fatalf("%v: exit code %d: %s", args, code, stderr)
		}
		return stdout
	}
	var st struct {
		ClusterVersion uint32 `json:"cluster_version"`
		TargetVersion  uint32 `json:"target_version"`
		CanFinish      bool   `json:"can_finish"`
		Members        []struct {
			MaxVersion  *uint32 `json:"max_version"`
			DataVersion *uint32 `json:"data_version"`
		}
	}
	if err := json.Unmarshal([]byte(run("status", "-o", "json")), &st); err != nil {
		t.Fatal(err)
	}
	if st.ClusterVersion != 8 || st.TargetVersion != 8 || st.CanFinish || len(st.Members) != 1 ||
		*st.Members[0].MaxVersion != 8 || *st.Members[0].DataVersion != 8 {
		t.Errorf("status %+v", st)
	}
	for _, step := range [][2]string{
		{"finish", "The cluster version is already 8."},
		{"finish -o json", `"previous_version": 8`},
		{"status", "The cluster version is 8. There is nothing to finish."},
	} {
		if out := run(strings.Fields(step[0])...); !strings.Contains(out, step[1]) {
			t.Errorf("upgrade %s prints %q, want %q", step[0], out, step[1])
		}
	}
}
