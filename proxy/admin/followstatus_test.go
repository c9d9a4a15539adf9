package admin

import (
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestClusterStatusNamesTheProblemsOfAFollower(t *testing.T) {
	for follow, want := range map[string]string{
		"phase: FOLLOW_PHASE_FOLLOWING lag_ms: 60000":                       "healthy",
		"phase: FOLLOW_PHASE_PROMOTING":                                     "healthy",
		"phase: FOLLOW_PHASE_FOLLOWING lag_ms: 60001":                       "degraded follow-behind",
		"phase: FOLLOW_PHASE_FOLLOWING lag_ms: 60001 error: 'no answer'":    "degraded follow-failing",
		"phase: FOLLOW_PHASE_FOLLOWING promotion {fence_remains: true}":     "unavailable source-fenced",
		"phase: FOLLOW_PHASE_LOADING lag_ms: 60001":                         "unavailable follow-loading",
		"phase: FOLLOW_PHASE_LOADING error: 'no space'":                     "unavailable follow-loading follow-failing",
		"phase: FOLLOW_PHASE_HALTED lag_ms: 60001 error: 'another history'": "degraded follow-halted",
		"phase: FOLLOW_PHASE_STOPPED lag_ms: 60001":                         "degraded follow-stopped",
		"phase: FOLLOW_PHASE_FENCED":                                        "unavailable fenced",
	} {
		v := healthyView(1, 5, []uint64{1})
		v.follow = &adminpb.FollowStatus{}
		if err := prototext.Unmarshal([]byte(follow), v.follow); err != nil {
			t.Fatal(err)
		}
		st := v.status()
		got := st.Health
		for _, p := range st.Problems {
			got += " " + p.Kind
		}
		if got != want || st.Follow != v.follow {
			t.Errorf("%s: got %q and %v, want %q", follow, got, st.Follow, want)
		}
	}
}
