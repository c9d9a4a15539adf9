package admin

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// followerBehind is the lag above which a follower has a problem. The alert has the same.
const followerBehind = time.Minute

func (v *clusterView) followProblems() (found problemList) {
	add := func(kind string, critical bool, format string, args ...any) {
		found.add(kind, "hawser follow status", format, args...).Critical = critical
	}
	f := v.follow
	lag := time.Duration(f.GetLagMs()) * time.Millisecond
	switch phase := f.GetPhase(); {
	case phase == adminpb.FollowPhase_FOLLOW_PHASE_FENCED:
		add("fenced", true, "This cluster is fenced and rejects writes. Use the cluster that was promoted in its place; see docs/standby.md.")
	case phase == adminpb.FollowPhase_FOLLOW_PHASE_HALTED:
		add("follow-halted", false, "Following has halted, and the copy is read-only: %s", f.Error)
	case phase == adminpb.FollowPhase_FOLLOW_PHASE_STOPPED:
		add("follow-stopped", false, "Following was stopped, and the copy is read-only. Resume it or promote it; see docs/standby.md.")
	case f.GetError() != "":
		add("follow-failing", false, "Following fails, and is retried: %s", f.Error)
	case phase != adminpb.FollowPhase_FOLLOW_PHASE_LOADING && lag > followerBehind:
		add("follow-behind", false, "This follower is %v behind its source.", lag.Round(time.Second))
	}
	if f.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_LOADING {
		add("follow-loading", true, "This follower is loading a snapshot of its source, and serves no keys until that is done.")
	}
	if f.GetPromotion().GetFenceRemains() {
		add("source-fenced", true, "A failed promotion may have left its fence on the source, so that neither cluster accepts writes.")
	}
	return found
}

// moveProblems is followProblems for the tenants that follow a source.
func moveProblems(moves []*adminpb.TenantMove) (found problemList) {
	for _, m := range moves {
		st := m.Status
		add := func(kind string, format string, args ...any) {
			found.add(kind, "hawser tenant status "+m.Tenant, "The move into tenant %s %s", m.Tenant, fmt.Sprintf(format, args...))
		}
		switch lag := time.Duration(st.LagMs) * time.Millisecond; {
		case st.Phase == adminpb.FollowPhase_FOLLOW_PHASE_HALTED:
			add("move-halted", "has halted: %s", st.Error)
		case st.Error != "":
			add("move-failing", "fails, and is retried: %s", st.Error)
		case st.Phase != adminpb.FollowPhase_FOLLOW_PHASE_LOADING && lag > followerBehind:
			add("move-behind", "is %v behind its source.", lag.Round(time.Second))
		}
		if st.Promotion.GetFenceRemains() {
			add("move-source-fenced", "may have left the fence of a failed promotion on its source, so that neither accepts writes.")
		}
	}
	return found
}
