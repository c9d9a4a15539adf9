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

// active reports whether the follower task runs in a mode.
func active(mode placementpb.FollowMode) bool {
	return mode == modeLoading || mode == modeFollowing || mode == modePromoting
}

func underWay(p *adminpb.FollowPromotion) bool {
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

// draft is the replicated state while it is edited.
type draft struct {
	state  *placementpb.FollowState
	record *adminpb.FollowRecord
	// revision is the cluster's, as of the read.
	revision int64
	// bump is for an edit that makes the cluster writable.
	bump int64
}

// errUnchanged ends an edit that has nothing to do.
var errUnchanged = errors.New("unchanged")

// update commits an edit by compare-and-swap, and repeats it after a conflict.
func update(t *background.Task, cluster *ingest.Cluster, edit func(*draft) error) (*placementpb.FollowResult, error) {
	current, err := cluster.Read(t)
	for err == nil {
		d := draft{state: new(placementpb.FollowState), record: RecordOf(current.State), revision: current.Revision}
		if current.State != nil {
			d.state = proto.CloneOf(current.State)
		}
		if err = edit(&d); errors.Is(err, errUnchanged) {
			return current, nil
		} else if err != nil {
			break
		}
		if d.state.Detail, err = proto.Marshal(d.record); err != nil {
			break
		}
		if current, err = cluster.Change(t, d.state, d.bump); !errors.Is(err, ingest.ErrConflict) {
			break
		}
		err = nil
	}
	return current, err
}

// leave ends following in a mode, and erases the credentials. A stopped copy stays closed to anonymous clients.
func (d *draft) leave(mode placementpb.FollowMode) {
	d.state.Mode, d.state.Writer, d.state.Forward, d.state.FenceToken = mode, 0, false, 0
	d.record.Source = &adminpb.FollowSource{Endpoints: d.record.Source.GetEndpoints(), RefuseAnonymous: mode == modeStopped && d.record.Source.GetRefuseAnonymous()}
	d.record.Report.Load, d.record.Report.Error, d.record.Report.NodeId = nil, "", 0
}

// failPromotion ends the promotion under way, if there is one. Once that is committed the attempt
// can never succeed, so its fence may be released.
func (d *draft) failPromotion(reason string, now time.Time) {
	p := d.record.Promotion
	if !underWay(p) {
		return
	}
	if p.Step == stepSwitching {
		d.state.Mode = modeFollowing
		p.FenceRemains, p.FenceToken, p.PauseMs = true, d.record.FenceBase+p.Attempt, max(now.UnixMilli()-p.HeldUnixMs, 0)
	}
	p.Step, p.Error, p.EndedUnixMs = stepFailed, storable(reason), now.UnixMilli()
}

// failedAttempts returns n if the attempts from 1 to n have failed.
func failedAttempts(record *adminpb.FollowRecord) uint64 {
	p := record.Promotion
	if p == nil || p.Step == stepFailed {
		return p.GetAttempt()
	}
	return p.Attempt - 1
}

// halt deposes the writer. Samples could miss a difference, so following can resume only with a load.
func (d *draft) halt() {
	d.state.Mode, d.state.Writer = modeStopped, 0
	d.record.Loaded, d.record.Suspect, d.record.Discard = false, true, false
}
