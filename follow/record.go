package follow

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	modeNone      = placementpb.FollowMode_FOLLOW_MODE_NONE
	modeLoading   = placementpb.FollowMode_FOLLOW_MODE_LOADING
	modeFollowing = placementpb.FollowMode_FOLLOW_MODE_FOLLOWING
	modePromoting = placementpb.FollowMode_FOLLOW_MODE_PROMOTING
	modeStopped   = placementpb.FollowMode_FOLLOW_MODE_STOPPED
	modeFenced    = placementpb.FollowMode_FOLLOW_MODE_FENCED

	stepComparing = adminpb.FollowPromotion_STEP_COMPARING
	stepSwitching = adminpb.FollowPromotion_STEP_SWITCHING
	stepDone      = adminpb.FollowPromotion_STEP_DONE
	stepFailed    = adminpb.FollowPromotion_STEP_FAILED
)

// Active reports whether the follower task runs in a mode.
func Active(mode placementpb.FollowMode) bool {
	return mode == modeLoading || mode == modeFollowing || mode == modePromoting
}

// UnderWay reports whether a promotion, which may be nil, has begun and not ended.
func UnderWay(p *adminpb.FollowPromotion) bool {
	return p.GetStep() == stepComparing || p.GetStep() == stepSwitching
}

// RecordOf returns a new copy of the record in a state, which may be nil. It holds credentials.
func RecordOf(state *placementpb.FollowState) *adminpb.FollowRecord {
	record := new(adminpb.FollowRecord)
	if err := proto.Unmarshal(state.GetDetail(), record); err != nil {
		record = &adminpb.FollowRecord{Halted: "the follower's record is unreadable"}
	}
	if record.Report == nil {
		record.Report = new(adminpb.FollowReport)
	}
	return record
}

// Draft is the replicated state while it is edited.
type Draft struct {
	State  *placementpb.FollowState
	Record *adminpb.FollowRecord
	// Revision is the copy's, as of the read.
	Revision int64
	// Bump is for an edit that makes the copy writable.
	Bump int64
}

// ErrUnchanged ends an edit that has nothing to do.
var ErrUnchanged = errors.New("unchanged")

// Update commits an edit by compare-and-swap, and repeats it after a conflict.
func Update(t *background.Task, cluster *ingest.Cluster, edit func(*Draft) error) (*placementpb.FollowResult, error) {
	current, err := cluster.Read(t)
	for err == nil {
		d := Draft{State: new(placementpb.FollowState), Record: RecordOf(current.State), Revision: current.Revision}
		if current.State != nil {
			d.State = proto.CloneOf(current.State)
		}
		if err = edit(&d); errors.Is(err, ErrUnchanged) {
			return current, nil
		} else if err != nil {
			break
		}
		if d.State.Detail, err = proto.Marshal(d.Record); err != nil {
			break
		}
		if current, err = cluster.Change(t, d.State, d.Bump); !errors.Is(err, ingest.ErrConflict) {
			break
		}
		err = nil
	}
	return current, err
}

// Leave ends following in a mode, and erases the credentials. A stopped copy stays closed to anonymous clients.
func (d *Draft) Leave(mode placementpb.FollowMode) {
	d.State.Mode, d.State.Writer, d.State.Forward, d.State.FenceToken = mode, 0, false, 0
	d.Record.Source = &adminpb.FollowSource{Endpoints: d.Record.Source.GetEndpoints(), RefuseAnonymous: mode == modeStopped && d.Record.Source.GetRefuseAnonymous()}
	d.Record.Report.Load, d.Record.Report.Error, d.Record.Report.NodeId = nil, "", 0
}

// FailPromotion ends the promotion under way, if there is one. Once that is committed the attempt
// can never succeed, so its fence may be released.
func (d *Draft) FailPromotion(reason string, now time.Time) {
	p := d.Record.Promotion
	if !UnderWay(p) {
		return
	}
	if p.Step == stepSwitching {
		d.State.Mode = modeFollowing
		p.FenceRemains, p.FenceToken, p.PauseMs = true, d.Record.FenceBase+p.Attempt, max(now.UnixMilli()-p.HeldUnixMs, 0)
	}
	p.Step, p.Error, p.EndedUnixMs = stepFailed, Storable(reason), now.UnixMilli()
}

// failedAttempts returns n if the attempts from 1 to n have failed.
func failedAttempts(record *adminpb.FollowRecord) uint64 {
	p := record.Promotion
	if p == nil || p.Step == stepFailed {
		return p.GetAttempt()
	}
	return p.Attempt - 1
}

// Halt deposes the writer. Samples could miss a difference, so following can resume only with a load.
func (d *Draft) Halt() {
	d.State.Mode, d.State.Writer = modeStopped, 0
	d.Record.Loaded, d.Record.Suspect, d.Record.Discard = false, true, false
}
