package follow

import (
	"cmp"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

var phases = map[placementpb.FollowMode]adminpb.FollowPhase{
	modeLoading:   adminpb.FollowPhase_FOLLOW_PHASE_LOADING,
	modeFollowing: adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING,
	modePromoting: adminpb.FollowPhase_FOLLOW_PHASE_PROMOTING,
	modeStopped:   adminpb.FollowPhase_FOLLOW_PHASE_STOPPED,
	modeFenced:    adminpb.FollowPhase_FOLLOW_PHASE_FENCED,
}

// StatusOf describes a state, which may be nil, without its credentials.
func StatusOf(state *placementpb.FollowState, revision int64, now time.Time) *adminpb.FollowStatus {
	mode, record := state.GetMode(), RecordOf(state)
	s := &adminpb.FollowStatus{Phase: phases[mode], Revision: revision, Promotion: record.Promotion, FenceToken: state.GetFenceToken()}
	if s.Promotion.GetForced() {
		s.Promotion.BumpedTo = state.BumpedTo
	}
	if mode == modeNone || mode == modeFenced {
		return s
	}
	report := record.Report
	s.Endpoints, s.Forward = record.Source.GetEndpoints(), state.Forward
	s.SourceClusterId, s.SourceIsHawser, s.SourceVersion = record.SourceClusterId, record.SourceIsHawser, record.SourceVersion
	s.SourceRevision, s.LagRevisions = max(report.SourceRevision, revision), report.LagRevisions
	s.Load, s.Error, s.NodeId = report.Load, cmp.Or(record.Halted, report.Error), report.NodeId
	if record.Halted != "" {
		s.Phase = adminpb.FollowPhase_FOLLOW_PHASE_HALTED
	}

	lag := time.Duration(report.UnixMs-report.CompleteUnixMs) * time.Millisecond
	silent := now.Sub(time.UnixMilli(report.UnixMs)) > 2*idleReportInterval
	switch {
	case silent || mode == modeStopped || lag >= ReportInterval && report.Error != "":
		lag, s.LagRevisions = now.Sub(time.UnixMilli(report.CompleteUnixMs)), s.SourceRevision-revision
	case lag < ReportInterval && report.LagRevisions == 0:
		lag = 0
	}
	if silent && mode != modeStopped && s.Error == "" {
		s.Error = "the follower task has stopped reporting; check that this cluster has a quorum"
	}
	s.LagMs = max(lag.Milliseconds(), 0)
	return s
}
