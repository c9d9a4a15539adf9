package version

import (
	"runtime/debug"
	"testing"
)

func TestBuildInfoFillsWhatTheLinkerLeftUnknown(t *testing.T) {
	checkout := []debug.BuildSetting{{Key: "vcs.revision", Value: "0123456789abcdef0123"}}
	for _, tc := range []struct {
		linked, module  string
		settings        []debug.BuildSetting
		version, commit string
	}{
		{unknown, "v1.2.3", nil, "v1.2.3", unknown},
		{unknown, "v0.0.0-20260102030405-abcdef012345", nil, "v0.0.0-20260102030405-abcdef012345", "abcdef012345"},
		{unknown, "v1.2.3+dirty", checkout, "v1.2.3+dirty", "0123456789ab"},
		{unknown, "(devel)", checkout, "0123456789ab", "0123456789ab"},
		{unknown, "(devel)", nil, "devel", unknown},
		{"linked", "v1.2.3", checkout, "linked", "linked"},
	} {
		info := Info{Version: tc.linked, Commit: tc.linked}
		info.fill(&debug.BuildInfo{Main: debug.Module{Version: tc.module}, Settings: tc.settings})
		if info.Version != tc.version || info.Commit != tc.commit {
			t.Errorf("%+v: got %+v", tc, info)
		}
	}
}
