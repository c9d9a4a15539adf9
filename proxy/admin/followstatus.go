package admin

import (
	"fmt"
	"iter"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// followerBehind is the lag above which a follower has a problem. The alert has the same.
const followerBehind = time.Minute

// FollowProgress is a Placement whose cluster can follow another.
type FollowProgress interface {
	// FollowStatus returns a new message with what this server knows, without waiting.
	FollowStatus() *adminpb.FollowStatus
}

// followStatusOf returns nil unless the cluster is a follower or is fenced.
func followStatusOf(progress FollowProgress, quorum bool) *adminpb.FollowStatus {
	if progress == nil {
		return nil
	}
	st := progress.FollowStatus()
	if st.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_NONE {
		return nil
	}
	st.Stale = !quorum
	return st
}

func (v *clusterView) followProblems() (found []*adminpb.Problem) {
	add := func(kind string, critical bool, format string, args ...any) {
		found = append(found, &adminpb.Problem{Kind: kind, Critical: critical, Message: fmt.Sprintf(format, args...), Command: "hawser follow status"})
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

// tenantMoves collects the open moves, which may be nil.
func tenantMoves(open iter.Seq2[*placementpb.Tenant, *adminpb.FollowStatus]) (moves []*adminpb.TenantMove) {
	if open == nil {
		return nil
	}
	for t, st := range open {
		moves = append(moves, &adminpb.TenantMove{Tenant: t.Name, Status: st})
	}
	return moves
}

// moveProblems is followProblems for the tenants that follow a source.
func moveProblems(moves []*adminpb.TenantMove) (found []*adminpb.Problem) {
	for _, m := range moves {
		st := m.Status
		add := func(kind string, format string, args ...any) {
			message := fmt.Sprintf("The move into tenant %s ", m.Tenant) + fmt.Sprintf(format, args...)
			found = append(found, &adminpb.Problem{Kind: kind, Message: message, Command: "hawser tenant status " + m.Tenant})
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
