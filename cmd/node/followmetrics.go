package node

import (
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// collectFollow exports a server's copy of the status, so the lag keeps growing without a quorum.
func (f *Frontend) collectFollow(s logging.Samples) {
	st := f.FollowStatus()
	if st.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_NONE {
		return
	}
	s.Gauge("hawser_follow_state", "1 for the current state of a follower or a fenced cluster.", 1, "state", adminpb.EnumWord(st.Phase, "FOLLOW_PHASE_"))
	if st.Phase == adminpb.FollowPhase_FOLLOW_PHASE_FENCED {
		return
	}
	s.Flag("hawser_follow_failing", "1 if following the source fails or has halted.", st.Error != "")
	if st.Phase != adminpb.FollowPhase_FOLLOW_PHASE_LOADING {
		s.Gauge("hawser_follow_lag_revisions", "Revisions that the source is known to have and this copy lacks.", float64(st.LagRevisions))
		s.Gauge("hawser_follow_lag_seconds", "Time since this copy last had all of the source's changes.", float64(st.LagMs)/1000)
	}
}
