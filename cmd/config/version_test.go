package config

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

func TestBuildInfoFillsWhatTheLinkerLeftUnknown(t *testing.T) {
	checkout := []debug.BuildSetting{{Key: "vcs.revision", Value: "0123456789abcdef0123"}}
	for _, tc := range []struct {
		linked, module string
		settings       []debug.BuildSetting
		commit         string
	}{
		{unknownCommit, "v1.2.3", nil, unknownCommit},
		{unknownCommit, "v0.0.0-20260102030405-abcdef012345", nil, "abcdef012345"},
		{unknownCommit, "(devel)", checkout, "0123456789ab"},
		{"linked", "v1.2.3", checkout, "linked"},
	} {
		info := Build{Commit: tc.linked}
		info.fill(&debug.BuildInfo{Main: debug.Module{Version: tc.module}, Settings: tc.settings})
		if info.Commit != tc.commit {
			t.Errorf("%+v: got %+v", tc, info)
		}
	}
}

func TestTheChartHasTheVersionOfTheBinary(t *testing.T) {
	chart, err := os.ReadFile("../../packaging/helm/hawser/Chart.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"version", "appVersion"} {
		if line := "\n" + key + ": " + ThisBuild().Version + "\n"; !strings.Contains(string(chart), line) {
			t.Errorf("the chart lacks the line %q", line)
		}
	}
}

func TestAnEmbeddedServerReportsItsOwnCommit(t *testing.T) {
	info := Build{Commit: unknownCommit}
	info.fill(&debug.BuildInfo{
		Settings: []debug.BuildSetting{{Key: "vcs.revision", Value: "ffffffffffff"}},
		Deps:     []*debug.Module{{Path: "github.com/hawser-kv/hawser", Version: "v0.0.0-20260101000000-0123456789ab"}},
	})
	if info.Commit != "0123456789ab" {
		t.Errorf("commit %s", info.Commit)
	}
}
